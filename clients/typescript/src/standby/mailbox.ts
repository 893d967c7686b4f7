import type { ClockReading } from "../common/clock.js";
import type { LossReason } from "../common/grant.js";
import type { NodeFailure } from "../connection/failure.js";
import type { HoldSpec } from "../hold/hold.js";
import { SharedText } from "./shared-text.js";

/** What the standby thread needs to renew a hold. */
export interface Order {
  /** The number of the client, whose connection settings the thread receives as a message. */
  readonly client: number;
  readonly fields: HoldSpec["fields"];
  readonly ttlMs: number;
  readonly tokens: readonly string[];
  readonly deadline: ClockReading;
  /** When renewals must stop, if ever. */
  readonly renewUntil: ClockReading | null;
}

/** The outcome of the standby thread's renewals so far. */
export interface Report {
  /** The id of the hold. Mailboxes are reused, so a report may be about an earlier hold. */
  readonly id: string;
  readonly deadline?: ClockReading;
  readonly failure?: NodeFailure;
  readonly loss?: { readonly reason: LossReason; readonly note: string };
}

/** Has room for the reason of a force-release, which is at most 512 bytes. */
const REPORT_CAPACITY = 1_024;
/** The report comes first, so that the takeover time is next to the order's version. Every grant writes both. */
const TAKEOVER_OFFSET = SharedText.sizeFor(REPORT_CAPACITY);
const ORDER_OFFSET = TAKEOVER_OFFSET + BigInt64Array.BYTES_PER_ELEMENT;
/** The takeover time of a mailbox without an order. */
const NO_TAKEOVER = 0n;

/** The shared memory of one hold. Messages cannot replace it: a blocked thread receives none, and one per grant would cost too much. */
export class Mailbox {
  readonly memory: SharedArrayBuffer;
  /** The size limit of the order, in bytes. */
  readonly capacity: number;
  /** An {@link Order} as JSON, or empty. Only the application's thread writes it. */
  readonly order: SharedText;
  /** A {@link Report} as JSON, or empty. Only the standby thread writes it. */
  readonly report: SharedText;
  readonly #takeoverAt: BigInt64Array;

  static allocate(capacity: number): Mailbox {
    return new Mailbox(new SharedArrayBuffer(ORDER_OFFSET + SharedText.sizeFor(capacity)));
  }

  constructor(memory: SharedArrayBuffer) {
    this.memory = memory;
    this.capacity = (memory.byteLength - ORDER_OFFSET - SharedText.sizeFor(0)) / 2;
    this.order = new SharedText(memory, ORDER_OFFSET, this.capacity);
    this.report = new SharedText(memory, 0, REPORT_CAPACITY);
    this.#takeoverAt = new BigInt64Array(memory, TAKEOVER_OFFSET, 1);
  }

  /** Sets when the standby thread starts on the order, on the monotonic clock of the application's thread. */
  setTakeoverAt(time: number): void {
    Atomics.store(this.#takeoverAt, 0, BigInt(Math.max(Math.ceil(time), 1)));
  }

  isTakeoverDue(now: number): boolean {
    const time = Atomics.load(this.#takeoverAt, 0);
    return time !== NO_TAKEOVER && Number(time) <= now;
  }

  /** Withdraws the order, which ends the standby thread's renewals. */
  clear(): void {
    Atomics.store(this.#takeoverAt, 0, NO_TAKEOVER);
    this.order.clear();
  }
}
