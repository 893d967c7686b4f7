import { isTimeout } from "./aborted.js";
import { ChurnMap } from "./churn-map.js";
import { ClusterError } from "./errors.js";
import { UNREACHABLE_MS, UNREACHABLE_TRY_MS } from "./hold.js";
import type { Keeper } from "./keeper.js";
import { pause } from "./pause.js";
import { monotonic } from "./runtime.js";
import type { LockOptions } from "./wanted.js";

/** With this many pending releases, an acquire waits for the oldest. */
const PENDING_MAX = 10_000;
const CHECK_MS = 500;

/** The background releases of one client that are neither confirmed nor given up. */
export class PendingReleases {
  readonly #all = new ChurnMap<Keeper, Keeper>();
  readonly #byLock = new ChurnMap<string, Set<Keeper>>();
  readonly #byActor = new ChurnMap<string, Set<Keeper>>();

  /** Starts to release these locks. */
  start(keeper: Keeper, actor: string | undefined): void {
    void keeper.release();
    if (keeper.isOver) return;
    this.#all.set(keeper, keeper);
    for (const name of keeper.names) add(this.#byLock, name, keeper);
    if (actor !== undefined) add(this.#byActor, actor, keeper);
    keeper.whenOver(() => {
      this.#all.delete(keeper);
      for (const name of keeper.names) remove(this.#byLock, name, keeper);
      if (actor !== undefined) remove(this.#byActor, actor, keeper);
    });
  }

  /** Returns a release that must end before this acquire is sent. One by the same actor could look like a deadlock. */
  blocker(names: readonly string[], actor: string | undefined): Keeper | undefined {
    if (this.#all.size === 0) return undefined;
    let blockers = this.#all.size >= PENDING_MAX ? this.#all : actor === undefined ? undefined : this.#byActor.get(actor);
    for (const name of names) blockers ??= this.#byLock.get(name);
    return blockers?.values().next().value;
  }

  /** Resolves once the acquire has no {@link blocker}. If the nodes fail, it rejects when the acquire itself would. */
  async wait(names: readonly string[], { actor, signal, ifAvailable }: LockOptions): Promise<void> {
    let failingSince = Number.POSITIVE_INFINITY;
    for (let blocker = this.blocker(names, actor); blocker; blocker = this.blocker(names, actor)) {
      const isTimedOut = isTimeout(signal);
      if (!isTimedOut) signal?.throwIfAborted();
      if (blocker.isFailing) failingSince = Math.min(failingSince, monotonic());
      if (monotonic() >= failingSince + (ifAvailable || isTimedOut ? UNREACHABLE_TRY_MS : UNREACHABLE_MS)) {
        const why = "no node is available (an earlier release is not confirmed). Are the nodes running?";
        throw new ClusterError(`cannot acquire ${names.join(", ")}: ${why}`, "unreachable");
      }
      blocker.keepRetrying();
      await pause(CHECK_MS, [signal], blocker.over);
    }
  }

  /** Waits for all of them, each for as long as `Lock.release` would. */
  async flush(): Promise<void> {
    await Promise.all([...this.#all.values()].map((keeper) => keeper.release()));
  }
}

function add(index: ChurnMap<string, Set<Keeper>>, key: string, keeper: Keeper): void {
  index.set(key, (index.get(key) ?? new Set<Keeper>()).add(keeper));
}

function remove(index: ChurnMap<string, Set<Keeper>>, key: string, keeper: Keeper): void {
  const keepers = index.get(key);
  if (keepers?.delete(keeper) && keepers.size === 0) index.delete(key);
}
