/// <reference lib="esnext.disposable" preserve="true" />

import { isTimeout, onAbort } from "./aborted.js";
import { Clock } from "./clock.js";
import { errorOf } from "./end.js";
import { Hold } from "./hold.js";
import { Keeper, type Shared, startingSlots } from "./keeper.js";
import { Lock } from "./lock.js";
import { type Machine, thisMachine } from "./machine.js";
import { Notices } from "./notices.js";
import { PendingReleases } from "./pending-releases.js";
import { type LocksOptions, type Settings, settings } from "./settings.js";
import { Tasks } from "./tasks.js";
import { Transport } from "./transport.js";
import { type LockOptions, namesOf, type WaitingOptions, type Wanted, wish } from "./wanted.js";

/** The parts of a client that are created at its first use. */
interface Parts extends Shared {
  readonly settings: Settings;
  readonly machine: Machine;
  readonly tasks: Tasks;
}

/** A Leasehold client. The API follows `navigator.locks`. Omitted options come from the environment. */
export class Locks implements AsyncDisposable {
  readonly #onWait: LocksOptions["onWait"];
  readonly #releases = new PendingReleases();
  readonly #settings: Settings | undefined;
  #parts: Parts | undefined;
  #setup: Promise<Parts> | undefined;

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
    signal?.throwIfAborted();
    const names = namesOf(locks);
    const parts = this.#parts ?? (await this.#setUp());
    for (;;) {
      while (this.#releases.blocker(names, options.actor)) await this.#releases.wait(names, options);
      if (!isTimeout(signal)) signal?.throwIfAborted();
      const keeper = begin(locks, names, options, parts);
      const forget = signal && onAbort(signal, () => (isTimeout(signal) ? keeper.timeOut() : keeper.cancel()));
      if (signal?.aborted) keeper.timeOut();
      const state = await keeper.settled;
      forget?.();
      const isResult = state.is === "held" || state.is === "refused";
      if (signal?.aborted && state.is !== "failed" && !(isResult && isTimeout(signal))) {
        keeper.cancel();
        throw signal.reason;
      }
      if (state.is === "held") return new Lock(keeper, state.grants, parts.clock, this.#releases, options);
      if (state.is === "refused" && state.reason === "held") return null;
      // The queue position has expired, for example while the machine was suspended. The request is queued again.
      const isAway = state.is === "lost" && (state.reason === "expired" || state.reason === "unknown");
      if (!isAway) throw errorOf(state, names, keeper.problem);
    }
  }

  /**
   * Waits up to 3 s for background releases, and closes the WebSockets once they are idle. Held locks stay held, and the client
   * reconnects if it is used again. A process can exit without this call.
   */
  async close(): Promise<void> {
    await this.#releases.flush();
    this.#parts?.transport.disconnect();
  }

  /** Calls {@link close} at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** A failure is not remembered, because a missing file may appear later. */
  async #setUp(): Promise<Parts> {
    this.#setup ??= createParts(this.#settings ?? settings({}), this.#onWait).finally(() => {
      this.#setup = undefined;
    });
    const parts = await this.#setup;
    this.#parts ??= parts;
    return this.#parts;
  }
}

async function createParts(settings: Settings, onWait: LocksOptions["onWait"]): Promise<Parts> {
  const [machine, transport] = await Promise.all([thisMachine(), Transport.create(settings)]);
  const tasks = new Tasks(machine.client, machine.randomId);
  const notices = new Notices(transport, settings.namespace, onWait);
  return { settings, machine, tasks, transport, notices, clock: new Clock(), starting: startingSlots(transport) };
}

function begin(locks: Wanted | readonly Wanted[], names: readonly string[], options: LockOptions, parts: Parts): Keeper {
  const { machine, tasks, clock } = parts;
  const { nodes, namespace, owner = machine.owner } = parts.settings;
  const { actor } = options;
  const client = actor === undefined ? machine.client : tasks.clientOf(actor);
  const wanted = wish(locks, options, { id: machine.randomId(), client, namespace, owner });
  const now = clock.now();
  const keeper = new Keeper(new Hold(wanted, nodes.length, now), names, parts, now);
  if (actor !== undefined) tasks.add(actor, keeper);
  return keeper;
}

/** The default client, configured from the environment. */
export const locks = new Locks();
