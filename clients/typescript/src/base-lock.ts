import type { Lock } from "./api.js";
import { isTimeout } from "./common/abort.js";
import { LockLostError } from "./common/errors.js";
import type { Grant, Mode } from "./common/grant.js";
import type { WorkOutcome } from "./common/work-outcome.js";

/** The behavior that plain and reentrant locks share. */
export abstract class BaseLock implements Lock {
  readonly grants: readonly [Grant, ...Grant[]];
  #hasCheckThrown = false;

  constructor(grants: readonly [Grant, ...Grant[]]) {
    this.grants = grants;
  }

  abstract get signal(): AbortSignal;
  abstract get leftMs(): number;
  abstract get isHeld(): boolean;
  abstract release(): Promise<void>;
  abstract releaseInBackground(): void;
  /** Returns an error that describes why the lock is not held. */
  abstract createError(): Error;
  /** Throws if the lock was lost before the work ended. */
  abstract throwIfLostInUse(): void;
  /** Marks the start of a callback that owns the release. A loss from now until {@link endWork} is reported as its failure. */
  abstract startWork(): void;
  /** Sets the exit status of the release. docs/reference/clients.md has the rule. */
  abstract endWork(outcome: WorkOutcome): void;

  get name(): string {
    return this.grants[0].name;
  }

  get mode(): Mode {
    return this.grants[0].mode;
  }

  get token(): bigint {
    return this.grants[0].token;
  }

  get slot(): number | undefined {
    return this.grants[0].slot;
  }

  get slots(): readonly number[] {
    return this.grants[0].slots ?? [];
  }

  slotOf(name: string): number | undefined {
    return this.grants.find((grant) => grant.name === name)?.slot;
  }

  slotsOf(name: string): readonly number[] {
    return this.grants.find((grant) => grant.name === name)?.slots ?? [];
  }

  check(): void {
    if (this.isHeld) return;
    this.#hasCheckThrown = true;
    throw this.createError();
  }

  /**
   * Returns the error to throw for a failed callback. An abort caused by the loss of the lock becomes a {@link LockLostError}
   * with the original error as its cause.
   */
  translateError(error: unknown): unknown {
    const { signal } = this;
    if (!signal.aborted || error instanceof LockLostError || !isAbortError(error, signal.reason)) return error;
    return Object.assign(this.createError(), { cause: error });
  }

  /** Releases the locks at the end of an `await using` block. Throws a {@link LockLostError} if they were lost earlier. */
  async [Symbol.asyncDispose](): Promise<void> {
    // JavaScript does not pass the block's error, so only a loss can be reported.
    this.endWork("unknown");
    await this.release();
    // If `check` has thrown, that error is already propagating. Throwing again would wrap it in a SuppressedError, which callers do not
    // expect.
    if (!this.#hasCheckThrown) this.throwIfLostInUse();
  }
}

/** Returns whether work has ended with `error` because its caller aborted `signal`. A timeout is a failure instead. */
export function isCancellation(error: unknown, signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true && !isTimeout(signal) && (error === signal.reason || isAbortError(error, signal.reason));
}

/**
 * Returns whether `error` results from a signal that was aborted with `reason`. Node.js APIs set the reason as the `cause` of an
 * `AbortError`; `fetch` throws the reason itself.
 */
function isAbortError(error: unknown, reason: unknown): boolean {
  const { name, cause } = (error ?? {}) as { name?: unknown; cause?: unknown };
  return cause === undefined ? name === "AbortError" : cause === reason;
}
