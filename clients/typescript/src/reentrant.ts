import type { Lock, Locker } from "./api.js";
import { BaseLock } from "./base-lock.js";
import { BaseLocker } from "./base-locker.js";
import type { Grant } from "./common/grant.js";
import type { WorkOutcome } from "./common/work-outcome.js";
import { type LockOptions, maxHoldOf, type NamedMode, namesOf, toNamedModes, type WaitingOptions, type Wanted } from "./lock-options.js";

/** One acquire on the cluster, and the number of its unreleased entries. */
interface CountedLock {
  readonly lock: BaseLock;
  readonly modes: readonly NamedMode[];
  readonly minHoldMs: number;
  readonly maxHoldMs: number;
  count: number;
}

/** The handle that owns reentrant locks. JavaScript has no task identity, and an async context would be inherited by concurrent tasks. */
export class ReentrantLocker extends BaseLocker {
  readonly #client: Locker;
  readonly #held = new Set<CountedLock>();

  constructor(client: BaseLocker) {
    super();
    this.#client = client;
  }

  acquire(locks: Wanted | readonly Wanted[], options?: WaitingOptions): Promise<Lock>;
  acquire(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Lock | null>;
  async acquire(locks: Wanted | readonly Wanted[], options: LockOptions = {}): Promise<Lock | null> {
    const modes = toNamedModes(locks, options);
    const names = namesOf(locks);
    const minHoldMs = options.minHoldMs ?? 0;
    const maxHoldMs = maxHoldOf(options);
    const held = [...this.#held].find((each) => each.modes.some(({ name }) => names.includes(name)));
    if (held === undefined) {
      const lock = (await this.#client.acquire(locks, options)) as BaseLock | null;
      return lock && this.#enter({ lock, modes, minHoldMs, maxHoldMs, count: 0 }, names);
    }
    options.signal?.throwIfAborted();
    if (!held.lock.isHeld) throw held.lock.createError();
    const missing = modes.find((wanted) => !held.modes.some((mode) => covers(mode, wanted)));
    if (missing !== undefined) {
      const cause = `the outer request did not acquire ${JSON.stringify(missing.name)} in this mode`;
      throw new TypeError(`cannot re-enter ${names.join(", ")}: ${cause}; request it there`);
    }
    if (minHoldMs > held.minHoldMs) {
      throw new TypeError(`cannot re-enter ${names.join(", ")} with a longer minimum hold: request it in the outermost acquire`);
    }
    if (maxHoldMs < held.maxHoldMs) {
      throw new TypeError(`cannot re-enter ${names.join(", ")} with a shorter maximum hold: request it in the outermost acquire`);
    }
    return this.#enter(held, names);
  }

  #enter(held: CountedLock, names: readonly string[]): Lock {
    held.count += 1;
    this.#held.add(held);
    const grants = names.flatMap((name) => held.lock.grants.filter((grant) => grant.name === name)) as [Grant, ...Grant[]];
    return new ReentrantLock(held.lock, grants, held.count === 1, () => {
      held.count -= 1;
      if (held.count === 0) this.#held.delete(held);
      return held.count;
    });
  }
}

/** Returns whether a lock held in one mode satisfies a request. An exclusive lock also satisfies a shared request. */
function covers(held: NamedMode, wanted: NamedMode): boolean {
  const hasPermits = held.limit === wanted.limit && (held.permits ?? 1) >= (wanted.permits ?? 1);
  return held.name === wanted.name && hasPermits && (held.mode !== "shared" || wanted.mode === "shared");
}

/** One entry into a lock. Releasing it repeatedly decrements the count only once. */
class ReentrantLock extends BaseLock {
  readonly #lock: BaseLock;
  /** Only the work of the outermost entry sets the exit status. */
  readonly #isOutermost: boolean;
  readonly #decrement: () => number;
  /** The number of other entries that remained when this one was released. */
  #remaining: number | undefined;
  #wasHeldAtRelease = false;

  constructor(lock: BaseLock, grants: readonly [Grant, ...Grant[]], isOutermost: boolean, decrement: () => number) {
    super(grants);
    this.#lock = lock;
    this.#isOutermost = isOutermost;
    this.#decrement = decrement;
  }

  get signal(): AbortSignal {
    return this.#lock.signal;
  }

  get leftMs(): number {
    return this.isHeld ? this.#lock.leftMs : 0;
  }

  get isHeld(): boolean {
    return this.#remaining === undefined && this.#lock.isHeld;
  }

  async release(): Promise<void> {
    if (this.#leave()) await this.#lock.release();
  }

  releaseInBackground(): void {
    if (this.#leave()) this.#lock.releaseInBackground();
  }

  createError(): Error {
    return this.#lock.createError();
  }

  throwIfLostInUse(): void {
    if (this.#remaining === 0 || !this.#wasHeldAtRelease) this.#lock.throwIfLostInUse();
  }

  startWork(): void {
    if (this.#isOutermost) this.#lock.startWork();
  }

  endWork(outcome: WorkOutcome): void {
    if (this.#isOutermost) this.#lock.endWork(outcome);
  }

  /** Returns whether this was the last entry. */
  #leave(): boolean {
    this.#wasHeldAtRelease ||= this.isHeld;
    this.#remaining ??= this.#decrement();
    return this.#remaining === 0;
  }
}
