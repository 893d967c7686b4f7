/// <reference lib="esnext.disposable" preserve="true" />

import type { Clock } from "./clock.js";
import { LockLostError } from "./errors.js";
import type { LockOptions } from "./lock-options.js";
import type { PendingReleases } from "./pending-releases.js";
import type { Renewer } from "./renewer.js";
import type { Grant, Mode } from "./reply.js";
import { createCheckingController } from "./signal.js";
import { sleep } from "./sleep.js";
import { errorForState } from "./state-error.js";

/** How often the wait for `atLeastMs` checks the clock. Timers stop while the machine is suspended. */
const CLOCK_CHECK_MS = 1_000;

/** One or more held locks. They are renewed in the background until they are released or lost. */
export class Lock implements AsyncDisposable {
  /** All granted locks, in request order. */
  readonly grants: readonly [Grant, ...Grant[]];
  readonly #renewer: Renewer;
  readonly #releases: PendingReleases;
  /** Created lazily, because it is more expensive than the rest of an acquire. */
  #controller: AbortController | undefined;
  #loss: Error | undefined;
  #isReleasedInBackground = false;
  /** Whether {@link check} has thrown. */
  #hasCheckThrown = false;
  /** Whether the lock was still held when a background release or the wait for `atLeastMs` began. A later loss does not affect the work. */
  #wasHeldUntilWorkEnded = false;
  readonly #actor: string | undefined;
  readonly #clock: Clock;
  readonly #holdUntil: number;
  readonly #cancelSignal: AbortSignal | undefined;

  /** @internal */
  constructor(renewer: Renewer, grants: readonly [Grant, ...Grant[]], clock: Clock, releases: PendingReleases, options: LockOptions) {
    this.#clock = clock;
    this.#holdUntil = options.atLeastMs ? clock.now() + options.atLeastMs : 0;
    this.#cancelSignal = options.signal;
    this.#actor = options.actor;
    this.grants = grants;
    this.#renewer = renewer;
    this.#releases = releases;
    renewer.onLoss = () => {
      this.#loss ??= this.#createError();
      this.#controller?.abort(this.#loss);
    };
    if (renewer.state.kind === "lost") renewer.onLoss();
  }

  /** @internal The index of the node for the next request, which is normally the one that responded last. */
  get node(): number {
    return this.#renewer.node;
  }

  /** The name of the first lock. */
  get name(): string {
    return this.grants[0].name;
  }

  get mode(): Mode {
    return this.grants[0].mode;
  }

  /**
   * The fencing token of the first lock, which increases with every grant. Send it with every write, and have the storage
   * reject any token below the highest it has seen.
   */
  get token(): bigint {
    return this.grants[0].token;
  }

  /** Aborts with a {@link LockLostError} when the lock is lost. Pass it to every operation that the lock protects. */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = createCheckingController(() => this.#renewer.state);
      if (this.#loss !== undefined) this.#controller.abort(this.#loss);
    }
    return this.#controller.signal;
  }

  /** Milliseconds until the lease expires unless it is renewed. */
  get leftMs(): number {
    return this.#isReleasedInBackground ? 0 : this.#renewer.leftMs;
  }

  /** Throws a {@link LockLostError} if the lock is not held at this moment. */
  check(): void {
    if (this.#renewer.state.kind === "held" && !this.#isReleasedInBackground) return;
    this.#hasCheckThrown = true;
    throw this.#createError();
  }

  /**
   * @internal Returns the error to throw for a failed callback. An abort caused by the loss of the lock becomes a {@link LockLostError}
   * with the original error as its cause.
   */
  translateError(error: unknown): unknown {
    const { signal } = this;
    if (!signal.aborted || error instanceof LockLostError || !isAbortError(error, signal.reason)) return error;
    return Object.assign(this.#createError(), { cause: error });
  }

  #createError(): Error {
    const names = this.grants.map(({ name }) => name);
    return errorForState(this.#renewer.state, names, this.#renewer.failure);
  }

  /** @internal Throws if the lock was lost before the work ended. */
  throwIfLostInUse(): void {
    if (!this.#wasHeldUntilWorkEnded && this.#renewer.state.kind === "lost") throw this.#loss;
  }

  get #minimumHoldLeftMs(): number {
    if (this.#holdUntil === 0 || this.#renewer.state.kind !== "held" || this.#cancelSignal?.aborted) return 0;
    return this.#holdUntil - this.#clock.now();
  }

  /** Resolves once `atLeastMs` has passed, the lock is lost, or the wait is cancelled. */
  async #waitForMinimumHold(): Promise<void> {
    this.#wasHeldUntilWorkEnded = true;
    for (let left = this.#minimumHoldLeftMs; left > 0; left = this.#minimumHoldLeftMs)
      await sleep(Math.min(left, CLOCK_CHECK_MS), [this.signal, this.#cancelSignal]);
  }

  /** Releases the locks once `atLeastMs` has passed. Never throws; if the locks were lost earlier, `signal` is aborted. */
  release(): Promise<void> {
    if (this.#isReleasedInBackground) return Promise.resolve();
    return this.#minimumHoldLeftMs > 0 ? this.#waitForMinimumHold().then(() => this.#renewer.release()) : this.#renewer.release();
  }

  /**
   * Releases the locks once `atLeastMs` has passed, without waiting for the cluster. This handle counts as released immediately. If this
   * client acquires one of the locks again, it first waits for the release.
   */
  releaseInBackground(): void {
    if (this.#isReleasedInBackground) return;
    this.#isReleasedInBackground = true;
    if (this.#renewer.state.kind === "held") this.#wasHeldUntilWorkEnded = true;
    if (this.#minimumHoldLeftMs > 0) void this.#waitForMinimumHold().then(() => this.#releases.start(this.#renewer, this.#actor));
    else this.#releases.start(this.#renewer, this.#actor);
  }

  /** Releases the locks at the end of an `await using` block. Throws a {@link LockLostError} if they were lost earlier. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
    // If `check` has thrown, that error is already propagating. Throwing again would wrap it in a SuppressedError, which callers do not
    // expect.
    if (!this.#hasCheckThrown) this.throwIfLostInUse();
  }
}

/**
 * Returns whether `error` results from a signal that was aborted with `reason`. Node.js APIs set the reason as the `cause` of an
 * `AbortError`; `fetch` throws the reason itself.
 */
function isAbortError(error: unknown, reason: unknown): boolean {
  const { name, cause } = (error ?? {}) as { name?: unknown; cause?: unknown };
  return cause === undefined ? name === "AbortError" : cause === reason;
}
