/// <reference lib="esnext.disposable" preserve="true" />

import { onAbort } from "./aborted.js";
import type { Clock } from "./clock.js";
import { errorOf } from "./end.js";
import { LockLostError } from "./errors.js";
import type { Keeper } from "./keeper.js";
import type { Grant, Mode } from "./reply.js";
import { clearTimeout, setTimeout } from "./runtime.js";
import { watchful } from "./signal.js";
import type { LockOptions } from "./wanted.js";

/** How long `release` waits for the cluster. After that it goes on by itself. */
const RELEASE_MS_MAX = 3_000;
/** How often a wait for `atLeastMs` reads the clock, because timers stop while the machine is suspended. */
const LOOK_MS = 1_000;

/** One or more held locks. They are renewed in the background until they are released or lost. */
export class Lock implements AsyncDisposable {
  /** All the locks, in the order of the request. */
  readonly grants: readonly [Grant, ...Grant[]];
  readonly #keeper: Keeper;
  readonly #loss: AbortController;
  /** Whether {@link check} has thrown. */
  #isTold = false;
  /** Whether the lock was still held when the wait for `atLeastMs` began. A later loss does not affect the work. */
  #isKeptAfterUse = false;
  readonly #clock: Clock;
  readonly #keepUntil: number;
  readonly #stop: AbortSignal | undefined;

  /** @internal */
  constructor(keeper: Keeper, grants: readonly [Grant, ...Grant[]], clock: Clock, { atLeastMs = 0, signal }: LockOptions) {
    this.#clock = clock;
    this.#keepUntil = clock.now() + atLeastMs;
    this.#stop = signal;
    this.grants = grants;
    this.#keeper = keeper;
    this.#loss = watchful(() => this.#keeper.state);
    const tell = () => this.#loss.abort(this.#error());
    keeper.onLoss = tell;
    if (keeper.state.is === "lost") tell();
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
    return this.#loss.signal;
  }

  /** Milliseconds until the lease expires unless it is renewed. */
  get leftMs(): number {
    return this.#keeper.leftMs;
  }

  /** Throws a {@link LockLostError} if the lock is not held at this moment. */
  check(): void {
    if (this.#keeper.state.is === "held") return;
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
    if (!this.#isKeptAfterUse) this.signal.throwIfAborted();
  }

  get #leftToKeepMs(): number {
    return this.#keeper.state.is === "held" && !this.#stop?.aborted ? this.#keepUntil - this.#clock.now() : 0;
  }

  /** Resolves after this time, or when the lock is lost or the wait is cancelled. */
  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        clearTimeout(timer);
        for (const forget of listeners) forget?.();
        resolve();
      };
      const timer = setTimeout(end, ms);
      const listeners = [this.signal, this.#stop].map((signal) => signal && onAbort(signal, end));
    });
  }

  /** Releases the locks, once `atLeastMs` has passed. It does not throw: if they were lost earlier, `signal` is aborted. */
  async release(): Promise<void> {
    for (let left = this.#leftToKeepMs; left > 0; left = this.#leftToKeepMs) {
      this.#isKeptAfterUse = true;
      await this.#pause(Math.min(left, LOOK_MS));
    }
    this.#keeper.release();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const late = new Promise<void>((resolve) => (timer = setTimeout(resolve, RELEASE_MS_MAX)));
    await Promise.race([this.#keeper.over, late]);
    clearTimeout(timer);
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
