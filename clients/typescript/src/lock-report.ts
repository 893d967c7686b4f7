import { isTimeout } from "./common/abort.js";
import { Clock } from "./common/clock.js";
import { DeadlockError } from "./common/errors.js";
import type { LossReason } from "./common/grant.js";
import type { Renewer } from "./hold/renewer.js";

/** How an acquire ended, or how a held lock ended (`released`, `lost`). `busy` is a denied try-lock, a timeout or a deadlock. */
export type LockOutcome = "acquired" | "busy" | "cancelled" | "failed" | "released" | "lost";

/** The argument of the `onLock` hook. */
export interface LockReport {
  /** The first of `names`. */
  readonly name: string;
  readonly names: readonly string[];
  readonly outcome: LockOutcome;
  /** The duration of the acquire. */
  readonly waitMs: number;
  /** Undefined unless the outcome is `released` or `lost`. */
  readonly holdMs?: number | undefined;
  readonly lossReason?: LossReason | undefined;
}

/** Times one acquire and the resulting lock, and reports both to the hook. */
export class LockReporter {
  readonly #hook: (report: LockReport) => void;
  readonly #names: readonly string[];
  readonly #clock = new Clock();
  readonly #startedAt = this.#clock.now();
  #waitMs: number | undefined;

  constructor(hook: (report: LockReport) => void, names: readonly string[]) {
    this.#hook = hook;
    this.#names = [...names];
  }

  reportGrant(renewer: Renewer): void {
    const grantedAt = this.#clock.now();
    void this.#report("acquired");
    const reportEnd = async (confirmation?: Promise<void>) => {
      const holdMs = this.#clock.now() - grantedAt;
      // The response to a release can reveal an earlier loss. Awaiting also keeps the hook out of the renewer's call stack.
      await confirmation;
      const { state } = renewer;
      void (state.kind === "lost" ? this.#report("lost", holdMs, state.reason) : this.#report("released", holdMs));
    };
    if (renewer.state.kind === "held") renewer.onEnd = reportEnd;
    else void reportEnd();
  }

  reportBusy(): void {
    void this.#report("busy");
  }

  reportError(error: unknown, signal: AbortSignal | undefined): void {
    if (signal?.aborted && error === signal.reason) void this.#report(isTimeout(signal) ? "busy" : "cancelled");
    else void this.#report(error instanceof DeadlockError ? "busy" : "failed");
  }

  async #report(outcome: LockOutcome, holdMs?: number, lossReason?: LossReason): Promise<void> {
    this.#waitMs ??= this.#clock.now() - this.#startedAt;
    try {
      await this.#hook({ name: this.#names[0] ?? "", names: this.#names, outcome, waitMs: this.#waitMs, holdMs, lossReason });
    } catch (error) {
      console.warn("leasehold: the onLock hook failed:", error);
    }
  }
}
