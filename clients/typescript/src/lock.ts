/// <reference lib="esnext.disposable" preserve="true" />

import type { Clock } from "./clock.js";
import { errorOf } from "./end.js";
import { LockLostError } from "./errors.js";
import type { Keeper } from "./keeper.js";
import { pause } from "./pause.js";
import type { PendingReleases } from "./pending-releases.js";
import type { Grant, Mode } from "./reply.js";
import { watchful } from "./signal.js";
import type { LockOptions } from "./wanted.js";

/** How often a wait for `atLeastMs` reads the clock, because timers stop while the machine is suspended. */
const LOOK_MS = 1_000;

/** One or more held locks. They are renewed in the background until they are released or lost. */
export class Lock implements AsyncDisposable {
  /** All the locks, in the order of the request. */
  readonly grants: readonly [Grant, ...Grant[]];
  readonly #keeper: Keeper;
  readonly #releases: PendingReleases;
  /** Created on first use, because it costs more than the rest of an acquire. */
  #controller: AbortController | undefined;
  #loss: Error | undefined;
  #isReleasedInBackground = false;
  /** Whether {@link check} has thrown. */
  #isTold = false;
  /** Whether the lock was still held when a background release or the wait for `atLeastMs` began. A later loss does not affect the work. */
  #isKeptAfterUse = false;
  readonly #actor: string | undefined;
  readonly #clock: Clock;
  readonly #keepUntil: number;
  readonly #stop: AbortSignal | undefined;

  /** @internal */
  constructor(keeper: Keeper, grants: readonly [Grant, ...Grant[]], clock: Clock, releases: PendingReleases, options: LockOptions) {
    this.#clock = clock;
    this.#keepUntil = options.atLeastMs ? clock.now() + options.atLeastMs : 0;
    this.#stop = options.signal;
    this.#actor = options.actor;
    this.grants = grants;
    this.#keeper = keeper;
    this.#releases = releases;
    keeper.onLoss = () => {
      this.#loss ??= this.#error();
      this.#controller?.abort(this.#loss);
    };
    if (keeper.state.is === "lost") keeper.onLoss();
  }

  /** @internal The index of the node that responded last. */
  get node(): number {
    return this.#keeper.node;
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
      this.#controller = watchful(() => this.#keeper.state);
      if (this.#loss !== undefined) this.#controller.abort(this.#loss);
    }
    return this.#controller.signal;
  }

  /** Milliseconds until the lease expires unless it is renewed. */
  get leftMs(): number {
    return this.#isReleasedInBackground ? 0 : this.#keeper.leftMs;
  }

  /** Throws a {@link LockLostError} if the lock is not held at this moment. */
  check(): void {
    if (this.#keeper.state.is === "held" && !this.#isReleasedInBackground) return;
    this.#isTold = true;
    throw this.#error();
  }

  /**
   * @internal Returns what to tell of an error in the work under the lock. If the signal has ended a call there, the loss is
   * what matters, and not which call it was.
   */
  explain(error: unknown): unknown {
    const { signal } = this;
    if (!signal.aborted || error instanceof LockLostError || !isAbort(error, signal.reason)) return error;
    return Object.assign(this.#error(), { cause: error });
  }

  #error(): Error {
    const names = this.grants.map(({ name }) => name);
    return errorOf(this.#keeper.state, names, this.#keeper.problem);
  }

  /** @internal Throws if the lock was lost before the work ended. */
  throwIfLostInUse(): void {
    if (!this.#isKeptAfterUse && this.#keeper.state.is === "lost") throw this.#loss;
  }

  get #leftToKeepMs(): number {
    if (this.#keepUntil === 0 || this.#keeper.state.is !== "held" || this.#stop?.aborted) return 0;
    return this.#keepUntil - this.#clock.now();
  }

  /** Resolves once `atLeastMs` has passed, the lock is lost, or the wait is cancelled. */
  async #keep(): Promise<void> {
    this.#isKeptAfterUse = true;
    for (let left = this.#leftToKeepMs; left > 0; left = this.#leftToKeepMs)
      await pause(Math.min(left, LOOK_MS), [this.signal, this.#stop]);
  }

  /** Releases the locks, once `atLeastMs` has passed. It does not throw: if they were lost earlier, `signal` is aborted. */
  release(): Promise<void> {
    if (this.#isReleasedInBackground) return Promise.resolve();
    return this.#leftToKeepMs > 0 ? this.#keep().then(() => this.#keeper.release()) : this.#keeper.release();
  }

  /**
   * Releases the locks without waiting for the cluster, once `atLeastMs` has passed. This handle counts as released at once. When
   * this client acquires one of the locks again, it first waits for the release.
   */
  releaseInBackground(): void {
    if (this.#isReleasedInBackground) return;
    this.#isReleasedInBackground = true;
    if (this.#keeper.state.is === "held") this.#isKeptAfterUse = true;
    if (this.#leftToKeepMs > 0) void this.#keep().then(() => this.#releases.start(this.#keeper, this.#actor));
    else this.#releases.start(this.#keeper, this.#actor);
  }

  /** Releases the locks at the end of an `await using` block. Throws a {@link LockLostError} if they were lost earlier. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
    // What `check` throws ends the block. A second error would hide it in a SuppressedError, which no `catch` looks for.
    if (!this.#isTold) this.throwIfLostInUse();
  }
}

/** Whether a call has failed because its signal was aborted for this reason. Node.js names that as the cause, and `fetch` throws it. */
function isAbort(error: unknown, reason: unknown): boolean {
  const { name, cause } = (error ?? {}) as { name?: unknown; cause?: unknown };
  return cause === undefined ? name === "AbortError" : cause === reason;
}
