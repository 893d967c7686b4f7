import { onAbort } from "./aborted.js";
import { Clock } from "./clock.js";
import { errorOf } from "./end.js";
import { Hold } from "./hold.js";
import { Keeper } from "./keeper.js";
import { Lock } from "./lock.js";
import { type Machine, thisMachine } from "./machine.js";
import { Notices } from "./notices.js";
import { type LocksOptions, type Settings, settings } from "./settings.js";
import { Tasks } from "./tasks.js";
import { type Post, transport } from "./transport.js";
import { type LockOptions, namesOf, type WaitingOptions, type Wanted, wish } from "./wanted.js";

/** A Leasehold client. The API follows `navigator.locks`. Omitted options come from the environment. */
export class Locks {
  readonly #clock = new Clock();
  readonly #onWait: LocksOptions["onWait"];
  #notices: Notices | undefined;
  #settings: Settings | undefined;
  #surroundings: Promise<[Machine, Tasks, Post]> | undefined;
  /** The node that answered last. New requests begin there. */
  #node: string | undefined;

  /** A string is short for `{ nodes }`. */
  constructor(options?: LocksOptions | string) {
    this.#settings = options === undefined ? undefined : settings(typeof options === "string" ? { nodes: options } : options);
    this.#onWait = typeof options === "object" ? options.onWait : undefined;
  }

  /**
   * Acquires one lock, or several atomically, calls `work`, and releases them when `work` returns or throws. Resolves to the
   * result of `work`, or rejects with a `LockLostError` if a lock was lost before `work` finished.
   */
  request<T>(locks: Wanted | readonly Wanted[], work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: WaitingOptions, work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: LockOptions, work: (lock: Lock | null) => T): Promise<Awaited<T>>;
  async request<T>(
    locks: Wanted | readonly Wanted[],
    optionsOrWork: LockOptions | ((lock: Lock) => T),
    lastWork?: (lock: Lock) => T,
  ): Promise<Awaited<T>> {
    const [options, work] = typeof optionsOrWork === "function" ? [{}, optionsOrWork] : [optionsOrWork, lastWork];
    if (typeof work !== "function") throw new TypeError("request: missing the callback to run while the lock is held");
    const lock = await this.acquire(locks, options);
    // Only with `ifAvailable`, for which `work` takes null.
    if (lock === null) return await work(lock as unknown as Lock);
    let result: Awaited<T>;
    try {
      result = await work(lock);
    } catch (error) {
      throw lock.explain(error);
    } finally {
      await lock.release();
    }
    lock.throwIfLostInUse();
    return result;
  }

  /**
   * Acquires one lock, or several atomically. They are held until you call `release` or an `await using` block ends. Leaving
   * that block throws a `LockLostError` if a lock was lost.
   */
  acquire(locks: Wanted | readonly Wanted[], options?: WaitingOptions): Promise<Lock>;
  acquire(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Lock | null>;
  async acquire(locks: Wanted | readonly Wanted[], options: LockOptions = {}): Promise<Lock | null> {
    const { signal } = options;
    if (signal && !("aborted" in signal)) throw new TypeError("signal: expected an AbortSignal; pass `controller.signal`");
    for (;;) {
      signal?.throwIfAborted();
      const keeper = await this.#begin(locks, options);
      const giveUp = () => (signal?.reason?.name === "TimeoutError" ? keeper.timeOut() : keeper.release());
      const forget = signal && onAbort(signal, giveUp);
      if (signal?.aborted) giveUp();
      const state = await keeper.settled;
      forget?.();
      if (signal?.aborted && state.is !== "failed") {
        keeper.release();
        throw signal.reason;
      }
      this.#node = keeper.node;
      if (state.is === "held") return new Lock(keeper, state.grants, this.#clock, options);
      if (state.is === "refused" && state.reason === "held") return null;
      // This program was away for so long that its place in line is gone, for example asleep. It stands in line anew.
      const isAway = state.is === "lost" && (state.reason === "expired" || state.reason === "unknown");
      if (!isAway) throw errorOf(state, namesOf(locks), keeper.problem);
    }
  }

  async #begin(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Keeper> {
    this.#settings ??= settings({});
    this.#surroundings ??= surroundings(this.#settings);
    const [machine, tasks, post] = await this.#surroundings;
    const { nodes, namespace, owner = machine.owner } = this.#settings;
    const { actor } = options;
    const client = actor === undefined ? machine.client : tasks.clientOf(actor);
    const wanted = wish(locks, options, { id: machine.randomId(), client, namespace, owner });
    const first = this.#node === undefined ? Math.floor(Math.random() * nodes.length) : nodes.indexOf(this.#node);
    const inOrder = [...nodes.slice(first), ...nodes.slice(0, first)];
    const keeper = new Keeper(new Hold(wanted, nodes.length, this.#clock.now()), inOrder, this.#clock, post);
    if (actor !== undefined) tasks.add(actor, keeper);
    this.#notices ??= new Notices(post, namespace, this.#onWait);
    if (wanted.waits) this.#notices.watch(keeper, namesOf(locks));
    return keeper;
  }
}

async function surroundings(settings: Settings): Promise<[Machine, Tasks, Post]> {
  const [machine, post] = await Promise.all([thisMachine(), transport(settings)]);
  return [machine, new Tasks(machine.client, machine.randomId), post];
}

/** The default client, configured from the environment. */
export const locks = new Locks();
