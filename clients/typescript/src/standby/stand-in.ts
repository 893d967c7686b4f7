import { NEVER } from "../common/clock.js";
import type { Transport } from "../connection/transport.js";
import { type HeldState, Hold } from "../hold/hold.js";
import { type Peer, Renewer, type RenewerContext } from "../hold/renewer.js";
import type { Mailbox, Order, Report } from "./mailbox.js";
import type { SharedClock } from "./shared-clock.js";

/** The texts in a report are cut to this many characters, and further if the report does not fit into the mailbox. */
const TEXT_LENGTH_MAX = 512;

/** The parts of a client on the standby thread. */
export interface StandInContext extends RenewerContext {
  readonly sharedClock: SharedClock;
}

/** Carries out one order on the standby thread, with the same {@link Hold} and {@link Renewer} that the event loop uses. */
export class StandIn implements Peer {
  readonly #mailbox: Mailbox;
  readonly #orderVersion: number;
  readonly #clock: SharedClock;
  readonly #transport: Transport;
  readonly #renewUntil: number;
  readonly #hold: Hold;
  readonly #renewer: Renewer;

  constructor(mailbox: Mailbox, order: Order, orderVersion: number, context: StandInContext) {
    const { fields, ttlMs, renewUntil } = order;
    this.#mailbox = mailbox;
    this.#orderVersion = orderVersion;
    this.#clock = context.sharedClock;
    this.#transport = context.transport;
    this.#renewUntil = renewUntil === null ? NEVER : this.#clock.toLocal(renewUntil);
    const now = context.clock.now();
    // This hold has no maximum. A reported deadline that was cut to it and then rounded down would look like an expiry.
    this.#hold = new Hold({ fields, ttlMs, shouldWait: false }, now);
    this.#hold.standIn(order.tokens.map(BigInt), this.#clock.toLocal(order.deadline));
    this.receive(now);
    this.#renewer = new Renewer(this.#hold, [], context, now, this);
  }

  /** Cancels the pending requests if the order has ended. One that waits for a connection would otherwise still be sent. */
  checkOrder(): void {
    void this.#renewer.state;
  }

  /** Runs before every step of the renewer, so no request follows a release or the maximum hold. */
  receive(now: number): void {
    if (this.#mailbox.order.version !== this.#orderVersion || now >= this.#renewUntil) this.#hold.release(now);
  }

  publish({ deadline }: HeldState): void {
    const { spec, failure } = this.#hold;
    this.#report((length) => ({
      id: spec.fields.id,
      deadline: this.#clock.toShared(deadline),
      ...(failure && { failure: { ...failure, url: failure.url.slice(0, length), message: failure.message.slice(0, length) } }),
    }));
  }

  end(): void {
    // The lock may stay held, and a node keeps a loss poll until its WebSocket closes. Every takeover would otherwise leave one behind.
    this.#transport.disconnect();
    const { spec, state } = this.#hold;
    // The application's thread decides on an expiry by the clock, because it may have renewed the hold itself.
    if (state.kind !== "lost" || this.#hold.hasMissedDeadline) return;
    this.#report((length) => ({ id: spec.fields.id, loss: { reason: state.reason, note: state.note.slice(0, length) } }));
  }

  #report(create: (textLength: number) => Report): void {
    let length = TEXT_LENGTH_MAX;
    while (!this.#mailbox.report.write(JSON.stringify(create(length)))) length = Math.floor(length / 2);
  }
}
