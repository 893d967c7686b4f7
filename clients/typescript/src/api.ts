/// <reference lib="esnext.disposable" preserve="true" />

// The public interfaces. Unlike classes with private fields, they can be implemented by mocks.

import type { Grant, Mode } from "./common/grant.js";
import type { Holder, LockEvent, LockInfo } from "./lock-info.js";
import type { LockOptions, WaitingOptions, Wanted } from "./lock-options.js";

/** Acquires locks: a client, or a handle from {@link LockClient.reentrant}. */
export interface Locker {
  /**
   * Acquires one lock, or several atomically, calls `work`, and releases them when `work` returns or throws. Resolves to the
   * result of `work`, or rejects with a `LockLostError` if a lock was lost before `work` finished. If `lock.signal` aborted a call in
   * `work`, that call's error is the `cause`.
   *
   * The lock's history records a success if `work` returns, and a failure if it throws or a lock is lost. Work that ends with the abort
   * of `options.signal` has an unknown outcome, unless that was a timeout.
   *
   * A request that is nested in another for the same lock warns and waits forever: use {@link LockClient.reentrant}.
   */
  request<T>(locks: Wanted | readonly Wanted[], work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: WaitingOptions, work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: LockOptions, work: (lock: Lock | null) => T): Promise<Awaited<T>>;
  /**
   * Acquires one lock, or several atomically. They are held until you call `release` or an `await using` block ends. Leaving
   * that block throws a `LockLostError` if a lock was lost. If the block also throws, JavaScript wraps both errors in a
   * `SuppressedError`, whose `error` is the `LockLostError`. The lock cannot see the block's error, so the run's outcome is unknown:
   * use {@link request} for a job that you track.
   */
  acquire(locks: Wanted | readonly Wanted[], options?: WaitingOptions): Promise<Lock>;
  acquire(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Lock | null>;
}

/** The interface of `Locks` and `FakeLocks`. */
export interface LockClient extends Locker, AsyncDisposable {
  /**
   * Returns a new handle whose locks are reentrant: requesting a lock that the handle holds succeeds immediately, and the last release
   * frees it. All code that uses the handle counts as one holder, so create one per task. Concurrent tasks that share a handle do not
   * exclude each other, and may get the same permit and slot.
   *
   * A re-entry keeps the outer token and options. It throws if the lock was lost, if the outer request does not cover it, or if it has a
   * longer `minHoldMs` or a shorter `maxHoldMs`.
   */
  reentrant(): Locker;
  /** Reads a lock without acquiring it. */
  get(name: string, options?: ReadOptions): Promise<LockInfo>;
  /** Returns the locks in use whose names start with `prefix`, ordered by name. */
  list(prefix?: string, options?: ReadOptions): Promise<LockInfo[]>;
  /** Returns the exclusive holder of a lock, or `null` if there is none. */
  leader(name: string, options?: ReadOptions): Promise<Holder | null>;
  /** Resolves once the watch has started. It yields every later event of the lock. */
  watch(name: string, options?: ReadOptions): Promise<Watch<LockEvent>>;
  /** Like {@link watch}, for all locks whose names start with `prefix`. */
  watchPrefix(prefix: string, options?: ReadOptions): Promise<Watch<LockEvent>>;
  /** Yields the current {@link leader}, then changes. A leader that is replaced quickly may be skipped. */
  watchLeader(name: string, options?: ReadOptions): Promise<Watch<Holder | null>>;
  /**
   * Waits up to 3 s for background releases, and closes the WebSockets once they are idle. Held locks and watches are unaffected, and the
   * client reconnects if it is used again. A process can exit without this call.
   */
  close(): Promise<void>;
}

/** One or more held locks. They are renewed in the background until they are released or lost. */
export interface Lock extends AsyncDisposable {
  /** All granted locks, in request order. */
  readonly grants: readonly [Grant, ...Grant[]];
  /** The name of the first lock. */
  readonly name: string;
  readonly mode: Mode;
  /**
   * The fencing token of the first lock, which increases with every grant. Send it with every read and write, and have the storage
   * reject any token below the highest it has seen. JSON has no `bigint`: convert with `String(lock.token)` and `BigInt(text)`.
   */
  readonly token: bigint;
  /** The {@link Grant.slot} of the first lock. */
  readonly slot: number | undefined;
  /** The {@link Grant.slots} of the first lock, or an empty array. */
  readonly slots: readonly number[];
  /** Aborts with a `LockLostError` when the lock is lost. Pass it to every operation that the lock protects. */
  readonly signal: AbortSignal;
  /** Milliseconds until the lease expires unless it is renewed, or until `maxHoldMs` has passed. */
  readonly leftMs: number;
  /** Returns the {@link Grant.slot} of the named lock. */
  slotOf(name: string): number | undefined;
  /** Returns the {@link Grant.slots} of the named lock, or an empty array. */
  slotsOf(name: string): readonly number[];
  /** Throws a `LockLostError` if the lock is not held at this moment. */
  check(): void;
  /** Releases the locks once `atLeastMs` has passed. Never throws; if the locks were lost earlier, `signal` is aborted. */
  release(): Promise<void>;
  /**
   * Releases the locks once `atLeastMs` has passed, without waiting for the cluster. This handle counts as released immediately. If this
   * client acquires one of the locks again, it first waits for the release.
   */
  releaseInBackground(): void;
}

export interface ReadOptions {
  /** Cancels the read or watch, which then throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * A stream for one `for await` loop. It resumes on another node after a failure, and retries until it is closed or the loop is left.
 * In a browser, and beyond 100 watches, it polls twice a second.
 */
export interface Watch<T> extends AsyncIterableIterator<T>, AsyncDisposable {
  /** Ends the loop without an error, even while it waits. */
  close(): void;
}
