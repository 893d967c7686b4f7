import { NEVER } from "../common/clock.js";
import { monotonic } from "../common/runtime.js";
import type { HeldState, Hold } from "../hold/hold.js";
import type { Peer } from "../hold/renewer.js";
import type { StandbyClient } from "./client.js";
import type { Mailbox, Report } from "./mailbox.js";
import type { StandbyThread } from "./thread.js";

/** How late a hold's timer may be before the standby thread takes over, as a fraction of the TTL and as an upper bound. */
const [LATENESS_TTL_FRACTION, LATENESS_MAX_MS] = [1 / 12, 1_000];

/**
 * Connects a hold on the application's thread to the standby thread.
 *
 * The event loop acquires, renews and releases by itself. It may be blocked at any moment after the grant, so it writes an order to the
 * hold's mailbox before the application's code runs, and keeps postponing the time at which the standby thread takes over:
 *
 * 1. The thread starts to renew when the hold's timer is late, or when half of the lease has passed without a renewal by the event loop.
 *    The second condition covers a loop that runs its timers, but gets too few turns to complete a request.
 * 2. It stops when the order changes, which happens when the event loop has renewed the hold again, or has ended it.
 *
 * Both threads may renew at once, because the cluster accepts any number of requests for a hold. Only the application's thread ends a hold
 * or sends its release. It reads the standby thread's report before it compares the deadline with the clock, so the deadline is always one
 * that a node has confirmed to either thread.
 */
export class StandbyLink implements Peer {
  readonly #hold: Hold;
  readonly #client: StandbyClient;
  #thread: StandbyThread | undefined;
  /** Defined while the locks are held. */
  #mailbox: Mailbox | undefined;
  #reportVersion = 0;
  /** No report can exist before this time, so a short hold never reads the mailbox. */
  #earliestTakeoverAt = NEVER;
  /** The values of the hold's properties when the order was written. */
  #confirmationCount = 0;
  #renewUntil = NEVER;
  #halfLeaseAt = NEVER;

  constructor(hold: Hold, client: StandbyClient) {
    this.#hold = hold;
    this.#client = client;
  }

  receive(now: number): void {
    if (now < this.#earliestTakeoverAt) return;
    if (this.#mailbox === undefined || this.#mailbox.report.version === this.#reportVersion) return;
    const { version, text } = this.#mailbox.report.read();
    this.#reportVersion = version;
    const { id, deadline, failure, loss }: Report = JSON.parse(text);
    if (id !== this.#hold.spec.fields.id) return;
    if (loss !== undefined) this.#hold.onStandbyLoss(loss.reason, loss.note, now);
    if (deadline !== undefined) this.#hold.onStandbyRenewal(this.#client.clock.toLocal(deadline), failure, now);
  }

  publish(state: HeldState, now: number, timerAt: number): void {
    const { confirmationCount, renewUntil, spec } = this.#hold;
    if (confirmationCount !== this.#confirmationCount || renewUntil !== this.#renewUntil) {
      this.#confirmationCount = confirmationCount;
      this.#renewUntil = renewUntil;
      this.#halfLeaseAt = state.deadline < renewUntil ? (now + state.deadline) / 2 : NEVER;
      this.#writeOrder(state);
    }
    const lateAt = timerAt + Math.min(spec.ttlMs * LATENESS_TTL_FRACTION, LATENESS_MAX_MS);
    const takeoverAt = Math.min(lateAt, this.#halfLeaseAt);
    this.#earliestTakeoverAt = Math.min(this.#earliestTakeoverAt, takeoverAt);
    this.#mailbox?.setTakeoverAt(monotonic() + takeoverAt - now);
  }

  end(): void {
    if (this.#mailbox !== undefined) this.#thread?.returnMailbox(this.#mailbox);
    this.#mailbox = undefined;
  }

  #writeOrder(state: HeldState): void {
    const thread = this.#client.prepareThread();
    if (thread === undefined) return;
    this.#thread = thread;
    const text = this.#encodeOrder(state);
    // The text has more bytes than characters unless it is ASCII, so it may need a second and third attempt.
    for (let bytes = text.length; !this.#mailbox?.order.write(text); bytes *= 2) {
      this.end();
      this.#mailbox = thread.takeMailbox(bytes);
      this.#reportVersion = 0;
    }
  }

  /** Returns an `Order` as JSON. This runs at every grant, and `JSON.stringify` would take twice as long. */
  #encodeOrder({ grants, deadline }: HeldState): string {
    const { fieldsJson, spec } = this.#hold;
    let tokens = "";
    for (const { token } of grants) tokens += tokens === "" ? `"${token}"` : `,"${token}"`;
    const hold = `"fields":${fieldsJson},"ttlMs":${spec.ttlMs},"tokens":[${tokens}]`;
    const times = `"deadline":${this.#encodeTime(deadline)},"renewUntil":${this.#encodeTime(this.#renewUntil)}`;
    return `{"client":${this.#client.number},${hold},${times}}`;
  }

  #encodeTime(time: number): string {
    if (time === NEVER) return "null";
    const shared = this.#client.clock.toShared(time);
    return `{"monotonic":${shared.monotonic},"wall":${shared.wall}}`;
  }
}
