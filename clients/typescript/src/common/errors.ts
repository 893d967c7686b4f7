import type { LossReason } from "./grant.js";

const LOSS_DESCRIPTIONS: Readonly<Record<LossReason, string>> = {
  released: "already released",
  expired: "the lease was not renewed in time",
  max_hold: "its maximum hold has passed",
  forced: "force-released",
  cancelled: "the request was cancelled",
  lease_closed: "the session was closed",
  unknown: "the cluster has no record of it",
};

/** The lock is no longer held, and another client may have acquired it. Acquiring it again gives you a new fencing token. */
export class LockLostError extends Error {
  override readonly name = "LockLostError";
  readonly reason: LossReason;

  /** @internal `detail` is the operator's note or a description of the node failure. */
  constructor(locks: string, reason: LossReason, detail: string) {
    super(`lost ${locks}: ${LOSS_DESCRIPTIONS[reason]}${detail && ` (${detail})`}`);
    this.reason = reason;
  }
}

/** Waiting would deadlock. Release the locks that this task holds, then retry. */
export class DeadlockError extends Error {
  override readonly name = "DeadlockError";
  /** The waits that form the cycle, as text. */
  readonly cycle: readonly string[];

  /** @internal */
  constructor(locks: string, cycle: readonly string[]) {
    const hint = cycle.length > 1 ? "" : "; use locks.reentrant() for nested requests";
    super(`waiting for ${locks} would deadlock${cycle.length > 0 ? `: ${cycle.join(", ")}` : ""}${hint}`);
    this.cycle = cycle;
  }
}

/** The cluster rejected the request, or no node is available. The lock is not held. */
export class ClusterError extends Error {
  override readonly name = "ClusterError";
  /**
   * `unreachable` if no node was available for 10 s (3 s with `ifAvailable`). Otherwise an error code of the HTTP API, such as
   * `LIMIT_REACHED`, or `WAIT_CANCELLED` if someone has removed the request from the queue: see docs/reference/errors.md in the Leasehold
   * repository.
   */
  readonly reason: string;

  /** @internal */
  constructor(message: string, reason: string) {
    super(message);
    this.reason = reason;
  }
}
