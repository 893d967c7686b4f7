import { BaseLock } from "./base-lock.js";
import { isTimeout } from "./common/abort.js";
import type { Clock } from "./common/clock.js";
import type { Grant } from "./common/grant.js";
import { sleep } from "./common/sleep.js";
import type { WorkOutcome } from "./common/work-outcome.js";
import type { PendingReleases } from "./hold/pending-releases.js";
import type { Renewer } from "./hold/renewer.js";
import { errorForState } from "./hold/state-error.js";
import type { LockOptions } from "./lock-options.js";
import { createCheckingController } from "./signal.js";

/** How often the wait for `atLeastMs` checks the clock. Timers stop while the machine is suspended. */
const CLOCK_CHECK_MS = 1_000;

/** The locks of one hold on the cluster. */
export class HeldLock extends BaseLock {
  readonly #renewer: Renewer;
  readonly #releases: PendingReleases;
  /** Created lazily, because it is more expensive than the rest of an acquire. */
  #controller: AbortController | undefined;
  #loss: Error | undefined;
  #isReleasedInBackground = false;
  /** Whether the lock was still held when a background release or the wait for `atLeastMs` began. A later loss does not affect the work. */
  #wasHeldUntilWorkEnded = false;
  readonly #actor: string | undefined;
  readonly #clock: Clock;
  readonly #holdUntil: number;
  readonly #cancelSignal: AbortSignal | undefined;

  constructor(renewer: Renewer, grants: readonly [Grant, ...Grant[]], clock: Clock, releases: PendingReleases, options: LockOptions) {
    super(grants);
    this.#clock = clock;
    this.#holdUntil = options.atLeastMs ? clock.now() + options.atLeastMs : 0;
    this.#cancelSignal = options.signal;
    this.#actor = options.actor;
    this.#renewer = renewer;
    this.#releases = releases;
    renewer.onLoss = () => {
      this.#loss ??= this.createError();
      this.#controller?.abort(this.#loss);
    };
    if (renewer.state.kind === "lost") renewer.onLoss();
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = createCheckingController(() => this.#renewer.state);
      if (this.#loss !== undefined) this.#controller.abort(this.#loss);
    }
    return this.#controller.signal;
  }

  get leftMs(): number {
    return this.#isReleasedInBackground ? 0 : this.#renewer.leftMs;
  }

  get isHeld(): boolean {
    return this.#renewer.state.kind === "held" && !this.#isReleasedInBackground;
  }

  createError(): Error {
    const names = this.grants.map(({ name }) => name);
    return errorForState(this.#renewer.state, names, this.#renewer.failure);
  }

  throwIfLostInUse(): void {
    if (!this.#wasHeldUntilWorkEnded && this.#renewer.state.kind === "lost") throw this.#loss;
  }

  startWork(): void {
    this.#renewer.startWork();
  }

  endWork(outcome: WorkOutcome): void {
    this.#renewer.endWork(this.#isReleasedInBackground ? "unknown" : outcome);
  }

  get #atLeastLeftMs(): number {
    if (this.#holdUntil === 0 || this.#renewer.state.kind !== "held") return 0;
    // A timeout limits only queueing.
    if (this.#cancelSignal?.aborted && !isTimeout(this.#cancelSignal)) return 0;
    return this.#holdUntil - this.#clock.now();
  }

  /** Resolves once `atLeastMs` has passed, the lock is lost, or the wait is cancelled. */
  async #waitAtLeast(): Promise<void> {
    this.#wasHeldUntilWorkEnded = true;
    this.#renewer.deferRelease(this.#holdUntil);
    for (let left = this.#atLeastLeftMs; left > 0; left = this.#atLeastLeftMs)
      await sleep(Math.min(left, CLOCK_CHECK_MS), [this.signal, this.#cancelSignal]);
  }

  release(): Promise<void> {
    if (this.#isReleasedInBackground) return Promise.resolve();
    return this.#atLeastLeftMs > 0 ? this.#waitAtLeast().then(() => this.#renewer.release()) : this.#renewer.release();
  }

  releaseInBackground(): void {
    if (this.#isReleasedInBackground) return;
    this.#isReleasedInBackground = true;
    if (this.#renewer.state.kind === "held") this.#wasHeldUntilWorkEnded = true;
    if (this.#atLeastLeftMs > 0) void this.#waitAtLeast().then(() => this.#releases.start(this.#renewer, this.#actor));
    else this.#releases.start(this.#renewer, this.#actor);
  }
}
