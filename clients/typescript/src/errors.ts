import type { LossReason } from "./reply.js";

const IN_WORDS: Readonly<Record<LossReason, string>> = {
  released: "it was given back",
  expired: "it was not renewed in time",
  forced: "somebody took it away by force",
  cancelled: "its request was cancelled",
  lease_closed: "its session was closed",
  unknown: "the cluster no longer knows of it",
};

/** The lock is no longer held, and others may have it. To go on, take it anew: that is another lock, with another token. */
export class LockLostError extends Error {
  override readonly name = "LockLostError";
  readonly reason: LossReason;

  /** @internal `more` is what an operator said, or what was wrong with the nodes. */
  constructor(locks: string, reason: LossReason, more: string) {
    super(`${locks}: the lock is lost, because ${IN_WORDS[reason]}${more && ` (${more})`}`);
    this.reason = reason;
  }
}

/** Two or more tasks would wait for each other for ever. Release what this one holds, and try again. */
export class DeadlockError extends Error {
  override readonly name = "DeadlockError";
  /** Who waits for what, in words. */
  readonly cycle: readonly string[];

  /** @internal */
  constructor(locks: string, cycle: readonly string[]) {
    super(`${locks}: to wait would be a deadlock${cycle.length > 0 ? `: ${cycle.join(", ")}` : ""}`);
    this.cycle = cycle;
  }
}

/** The cluster refuses the request, or no node can be asked. Nothing is held. */
export class ClusterError extends Error {
  override readonly name = "ClusterError";
  /** `unreachable`, or one of the reasons that docs/reference/errors.md explains, such as `LIMIT_REACHED`. */
  readonly reason: string;

  /** @internal */
  constructor(message: string, reason: string) {
    super(message);
    this.reason = reason;
  }
}
