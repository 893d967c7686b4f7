/// <reference lib="esnext.disposable" preserve="true" />

import type { Lock, LockClient, Locker, ReadOptions, Watch } from "./api.js";
import { BaseLocker } from "./base-locker.js";
import { isTimeout, onAbort } from "./common/abort.js";
import { Clock } from "./common/clock.js";
import { arrayField, stringField } from "./common/fields.js";
import { MultiMap } from "./common/multi-map.js";
import { sleep } from "./common/sleep.js";
import type { Network } from "./connection/network.js";
import { Reader } from "./connection/reader.js";
import { readCa, Transport } from "./connection/transport.js";
import { Actors } from "./hold/actors.js";
import { Hold } from "./hold/hold.js";
import { PendingReleases } from "./hold/pending-releases.js";
import { createStartSlots, Renewer, type RenewerContext } from "./hold/renewer.js";
import { errorForState } from "./hold/state-error.js";
import { createIdentity, type Identity } from "./identity.js";
import { HeldLock } from "./lock.js";
import { type Holder, type LockEvent, type LockInfo, parseLeader, parseLockInfo } from "./lock-info.js";
import { type LockOptions, namesOf, toHoldSpec, type WaitingOptions, type Wanted } from "./lock-options.js";
import { LockReporter } from "./lock-report.js";
import { ReentrantLocker } from "./reentrant.js";
import { type LocksOptions, resolveSettings, type Settings } from "./settings.js";
import { StandbyClient } from "./standby/client.js";
import { StandbyLink } from "./standby/link.js";
import { WaitReporter } from "./wait-reporter.js";
import { watchEvents, watchLeader } from "./watch.js";

/** How long an aborted acquire waits for its cancellation, in case the process is frozen or exits next. */
const CANCEL_WAIT_MS = 250;
/** The largest that a node accepts. */
const PAGE_SIZE = 1_000;

/** The parts of a client that are created on first use. */
interface Components extends RenewerContext {
  readonly settings: Settings;
  readonly identity: Identity;
  readonly actors: Actors;
  readonly reader: Reader;
  /** Undefined for a fake, whose lock table another thread cannot reach. */
  readonly standby: StandbyClient | undefined;
}

/** The parts of a client that `FakeLocks` supplies. */
interface Overrides {
  readonly settings?: Settings;
  readonly network?: Network;
  readonly held?: MultiMap<Renewer>;
}

/**
 * A Leasehold client. The API follows `navigator.locks`. Omitted options come from the environment.
 *
 * All locks share one WebSocket. If a node or proxy rejects it, the client uses plain requests. Waiters
 * beyond the first 100 (4 in a browser) then notice their grants late, and holders beyond the first 50 (all in a browser) notice a
 * force-release only at their next renewal.
 *
 * In Node.js and Deno, a worker thread renews the locks while synchronous work blocks the event loop, up to `maxHoldMs`. All clients share
 * it. It starts with the first grant, and stops after one to two minutes without a lock. Without that thread, such work loses its lock
 * after the TTL: in a browser, with `FakeLocks`, and under Node.js's `--permission` without `--allow-worker`.
 *
 * In Node.js, a lock that is never released keeps the process running. So does a release without a response, for up to 5 s. A normal exit
 * waits up to 3 s for background releases. After `process.exit()` or an unhandled `SIGTERM`, a lock stays held until its TTL expires, as
 * does one that is granted to a process that died while queued.
 *
 * Deno needs `--allow-net`, `--allow-env` to read the environment, and `--allow-read` for a token or CA file.
 *
 * A browser can send requests to the node that served the page, or to nodes that list the page's origin in `http-origins`. A page keeps
 * its locks in a background tab, and releases them when it is closed. If the whole browser exits, they expire.
 */
export class Locks extends BaseLocker implements LockClient {
  readonly #overrides: Overrides;
  readonly #onLock: LocksOptions["onLock"];
  readonly #onWait: LocksOptions["onWait"];
  readonly #releases = new PendingReleases();
  readonly #settings: Settings | undefined;
  #components: Components | undefined;

  /** Creates a client. A string is shorthand for `{ nodes }`. */
  constructor(options?: LocksOptions | string);
  /** @internal */
  constructor(options: LocksOptions, overrides: Overrides);
  constructor(nodesOrOptions?: LocksOptions | string, overrides: Overrides = {}) {
    super();
    const options = typeof nodesOrOptions === "string" ? { nodes: nodesOrOptions } : nodesOrOptions;
    this.#overrides = overrides;
    this.#settings = overrides.settings ?? (options && resolveSettings(options));
    this.#onWait = options?.onWait;
    this.#onLock = options?.onLock;
  }

  acquire(locks: Wanted | readonly Wanted[], options?: WaitingOptions): Promise<Lock>;
  acquire(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Lock | null>;
  async acquire(locks: Wanted | readonly Wanted[], options: LockOptions = {}): Promise<Lock | null> {
    const { signal } = options;
    if (signal && !("aborted" in signal)) throw new TypeError("signal: expected an AbortSignal; pass `controller.signal`");
    const names = namesOf(locks);
    const reporter = this.#onLock && new LockReporter(this.#onLock, names);
    try {
      signal?.throwIfAborted();
      const components = this.#setUp();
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
          if (!renewer.isFinished) await sleep(CANCEL_WAIT_MS, [], renewer.finished);
          throw signal.reason;
        }
        if (state.kind === "held") {
          reporter?.reportGrant(renewer);
          return new HeldLock(renewer, state.grants, components.clock, this.#releases, options);
        }
        if (state.kind === "refused" && state.reason === "held") {
          reporter?.reportBusy();
          return null;
        }
        // If the queue position expired, for example during a system suspend, queue again.
        const hasLeftQueue = state.kind === "lost" && (state.reason === "expired" || state.reason === "unknown");
        if (!hasLeftQueue) throw errorForState(state, names, renewer.failure);
      }
    } catch (error) {
      reporter?.reportError(error, signal);
      throw error;
    }
  }

  reentrant(): Locker {
    return new ReentrantLocker(this);
  }

  async get(name: string, { signal }: ReadOptions = {}): Promise<LockInfo> {
    const { reader } = this.#setUp();
    return parseLockInfo(await reader.read("lock", { name }, signal));
  }

  async list(prefix = "", { signal }: ReadOptions = {}): Promise<LockInfo[]> {
    const { reader } = this.#setUp();
    const found: LockInfo[] = [];
    let pageToken: string | undefined;
    do {
      const page = await reader.read("locks", { prefix, page_size: PAGE_SIZE, page_token: pageToken }, signal);
      found.push(...arrayField(page, "locks").map(parseLockInfo));
      pageToken = stringField(page, "next_page_token");
    } while (pageToken);
    return found;
  }

  async leader(name: string, { signal }: ReadOptions = {}): Promise<Holder | null> {
    const { reader } = this.#setUp();
    return parseLeader(await reader.read("lock", { name }, signal));
  }

  async watch(name: string, { signal }: ReadOptions = {}): Promise<Watch<LockEvent>> {
    // Without a name, the node would watch the whole namespace.
    if (!name) throw new TypeError(`${JSON.stringify(name)} is not a valid lock name; use watchPrefix to watch several locks`);
    return watchEvents(this.#setUp().reader, { name }, signal);
  }

  async watchPrefix(prefix: string, { signal }: ReadOptions = {}): Promise<Watch<LockEvent>> {
    return watchEvents(this.#setUp().reader, { prefix }, signal);
  }

  async watchLeader(name: string, { signal }: ReadOptions = {}): Promise<Watch<Holder | null>> {
    return watchLeader(this.#setUp().reader, name, signal);
  }

  async close(): Promise<void> {
    await this.#releases.flush();
    this.#components?.transport.close();
  }

  /** Calls {@link close} at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Initializes the client on first use. A failure is not cached, because a missing file may appear later. */
  #setUp(): Components {
    this.#components ??= createComponents(this.#settings ?? resolveSettings({}), this.#onWait, this.#overrides);
    return this.#components;
  }
}

function createComponents(settings: Settings, onWait: LocksOptions["onWait"], overrides: Overrides): Components {
  const { network, held = new MultiMap<Renewer>() } = overrides;
  const clock = new Clock();
  const identity = createIdentity();
  const transportSettings = readCa(settings);
  const transport = Transport.create(transportSettings, clock, network);
  const standby = network === undefined ? new StandbyClient(transportSettings, transport) : undefined;
  const actors = new Actors(identity.client, identity.randomId);
  const waitReporter = new WaitReporter(transport, settings.namespace, onWait);
  const reader = new Reader(transport, settings.namespace);
  return { settings, identity, actors, reader, standby, held, transport, waitReporter, clock, startSlots: createStartSlots(transport) };
}

function startHold(locks: Wanted | readonly Wanted[], names: readonly string[], options: LockOptions, components: Components): Renewer {
  const { identity, actors, clock, standby } = components;
  const { namespace, owner = identity.owner } = components.settings;
  const { actor } = options;
  const client = actor === undefined ? identity.client : actors.clientOf(actor);
  const spec = toHoldSpec(locks, options, { id: identity.randomId(), client, namespace, owner });
  const now = clock.now();
  const hold = new Hold(spec, now);
  const renewer = new Renewer(hold, names, components, now, standby && new StandbyLink(hold, standby));
  if (actor !== undefined) actors.add(actor, renewer);
  return renewer;
}

/** The default client, configured from the environment. */
export const locks = new Locks();
