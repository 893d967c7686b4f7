/// <reference lib="esnext.disposable" preserve="true" />

import { isTimeout, onAbort } from "./abort.js";
import { Actors } from "./actors.js";
import { Clock } from "./clock.js";
import { Hold } from "./hold.js";
import { createIdentity, type Identity } from "./identity.js";
import { Lock } from "./lock.js";
import { type LockOptions, namesOf, toHoldSpec, type WaitingOptions, type Wanted } from "./lock-options.js";
import { PendingReleases } from "./pending-releases.js";
import { createStartSlots, Renewer, type RenewerContext } from "./renewer.js";
import { type LocksOptions, resolveSettings, type Settings } from "./settings.js";
import { errorForState } from "./state-error.js";
import { Transport } from "./transport.js";
import { WaitReporter } from "./wait-reporter.js";

/** The parts of a client that are created on first use. */
interface Components extends RenewerContext {
  readonly settings: Settings;
  readonly identity: Identity;
  readonly actors: Actors;
}

/** A Leasehold client. The API follows `navigator.locks`. Omitted options come from the environment. */
export class Locks implements AsyncDisposable {
  readonly #onWait: LocksOptions["onWait"];
  readonly #releases = new PendingReleases();
  readonly #settings: Settings | undefined;
  #components: Components | undefined;
  #setup: Promise<Components> | undefined;

  /** Creates a client. A string is shorthand for `{ nodes }`. */
  constructor(options?: LocksOptions | string) {
    this.#settings = options === undefined ? undefined : resolveSettings(typeof options === "string" ? { nodes: options } : options);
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
    trailingWork?: (lock: Lock) => T,
  ): Promise<Awaited<T>> {
    const [options, work] = typeof optionsOrWork === "function" ? [{}, optionsOrWork] : [optionsOrWork, trailingWork];
    if (typeof work !== "function") throw new TypeError("request: missing the callback to run while the lock is held");
    const lock = await this.acquire(locks, options);
    // The lock is null only with `ifAvailable`, and that overload's callback accepts null.
    if (lock === null) return await work(lock as unknown as Lock);
    let result: Awaited<T>;
    try {
      result = await work(lock);
    } catch (error) {
      throw lock.translateError(error);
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
    const components = this.#components ?? (await this.#setUp());
    for (;;) {
      while (this.#releases.blocker(names, options.actor)) await this.#releases.wait(names, options);
      if (!isTimeout(signal)) signal?.throwIfAborted();
      const renewer = startHold(locks, names, options, components);
      const unsubscribe = signal && onAbort(signal, () => (isTimeout(signal) ? renewer.timeOut() : renewer.cancel()));
      if (signal?.aborted) renewer.timeOut();
      const state = await renewer.settled;
      unsubscribe?.();
      const isResult = state.kind === "held" || state.kind === "refused";
      if (signal?.aborted && state.kind !== "failed" && !(isResult && isTimeout(signal))) {
        renewer.cancel();
        throw signal.reason;
      }
      if (state.kind === "held") return new Lock(renewer, state.grants, components.clock, this.#releases, options);
      if (state.kind === "refused" && state.reason === "held") return null;
      // If the queue position expired, for example during a system suspend, queue again.
      const hasLeftQueue = state.kind === "lost" && (state.reason === "expired" || state.reason === "unknown");
      if (!hasLeftQueue) throw errorForState(state, names, renewer.failure);
    }
  }

  /**
   * Waits up to 3 s for background releases, and closes the WebSockets once they are idle. Held locks stay held, and the client
   * reconnects if it is used again. A process can exit without this call.
   */
  async close(): Promise<void> {
    await this.#releases.flush();
    this.#components?.transport.disconnect();
  }

  /** Calls {@link close} at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Initializes the client. A failure is not cached, because a missing file may appear later. */
  async #setUp(): Promise<Components> {
    this.#setup ??= createComponents(this.#settings ?? resolveSettings({}), this.#onWait).finally(() => {
      this.#setup = undefined;
    });
    const components = await this.#setup;
    this.#components ??= components;
    return this.#components;
  }
}

async function createComponents(settings: Settings, onWait: LocksOptions["onWait"]): Promise<Components> {
  const [identity, transport] = await Promise.all([createIdentity(), Transport.create(settings)]);
  const actors = new Actors(identity.client, identity.randomId);
  const waitReporter = new WaitReporter(transport, settings.namespace, onWait);
  return { settings, identity, actors, transport, waitReporter, clock: new Clock(), startSlots: createStartSlots(transport) };
}

function startHold(locks: Wanted | readonly Wanted[], names: readonly string[], options: LockOptions, components: Components): Renewer {
  const { identity, actors, clock } = components;
  const { nodes, namespace, owner = identity.owner } = components.settings;
  const { actor } = options;
  const client = actor === undefined ? identity.client : actors.clientOf(actor);
  const spec = toHoldSpec(locks, options, { id: identity.randomId(), client, namespace, owner });
  const now = clock.now();
  const renewer = new Renewer(new Hold(spec, nodes.length, now), names, components, now);
  if (actor !== undefined) actors.add(actor, renewer);
  return renewer;
}

/** The default client, configured from the environment. */
export const locks = new Locks();
