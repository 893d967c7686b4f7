import { isTimeout } from "../common/abort.js";
import { ChurnMap } from "../common/churn-map.js";
import { ClusterError } from "../common/errors.js";
import { MultiMap } from "../common/multi-map.js";
import { monotonic } from "../common/runtime.js";
import { sleep } from "../common/sleep.js";
import { PENDING_RELEASES_MAX, TRY_LOCK_MS, UNREACHABLE_MS } from "../selection/constants.js";
import type { Renewer } from "./renewer.js";

const CHECK_INTERVAL_MS = 500;

interface AcquireOptions {
  readonly actor?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly ifAvailable?: boolean | undefined;
}

/** Tracks a client's background releases until they are confirmed or abandoned. */
export class PendingReleases {
  readonly #renewers = new ChurnMap<Renewer, Renewer>();
  readonly #byLock = new MultiMap<Renewer>();
  readonly #byActor = new MultiMap<Renewer>();

  /** Starts a background release. */
  start(renewer: Renewer, actor: string | undefined): void {
    void renewer.release();
    if (renewer.isFinished) return;
    this.#renewers.set(renewer, renewer);
    for (const name of renewer.names) this.#byLock.add(name, renewer);
    if (actor !== undefined) this.#byActor.add(actor, renewer);
    renewer.onFinished(() => {
      this.#renewers.delete(renewer);
      for (const name of renewer.names) this.#byLock.remove(name, renewer);
      if (actor !== undefined) this.#byActor.remove(actor, renewer);
    });
  }

  /**
   * Returns a pending release that must finish before this acquire is sent, if any. That includes releases by the same actor, which could
   * otherwise cause a false deadlock, and the oldest release if too many are pending.
   */
  blocker(names: readonly string[], actor: string | undefined): Renewer | undefined {
    if (this.#renewers.size === 0) return undefined;
    let blockers =
      this.#renewers.size >= PENDING_RELEASES_MAX ? this.#renewers : actor === undefined ? undefined : this.#byActor.get(actor);
    for (const name of names) blockers ??= this.#byLock.get(name);
    return blockers?.values().next().value;
  }

  /** Waits until the acquire has no {@link blocker}. If no node is reachable, rejects after the same timeout as the acquire would. */
  async wait(names: readonly string[], { actor, signal, ifAvailable }: AcquireOptions): Promise<void> {
    let failingSince = Number.POSITIVE_INFINITY;
    for (let blocker = this.blocker(names, actor); blocker; blocker = this.blocker(names, actor)) {
      const isTimedOut = isTimeout(signal);
      if (!isTimedOut) signal?.throwIfAborted();
      if (blocker.isFailing) failingSince = Math.min(failingSince, monotonic());
      if (monotonic() >= failingSince + (ifAvailable || isTimedOut ? TRY_LOCK_MS : UNREACHABLE_MS)) {
        const detail = "no node is available (an earlier release is not confirmed). Are the nodes running?";
        throw new ClusterError(`cannot acquire ${names.join(", ")}: ${detail}`, "unreachable");
      }
      blocker.keepRetrying();
      await sleep(CHECK_INTERVAL_MS, [signal], blocker.finished);
    }
  }

  /** Waits for all pending releases, with the same timeout as `Lock.release`. */
  async flush(): Promise<void> {
    await Promise.all([...this.#renewers.values()].map((renewer) => renewer.release()));
  }
}
