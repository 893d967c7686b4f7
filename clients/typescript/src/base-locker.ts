import type { Lock, Locker } from "./api.js";
import { type BaseLock, isCancellation } from "./base-lock.js";
import type { LockOptions, WaitingOptions, Wanted } from "./lock-options.js";

/** Implements `request` on top of `acquire`, whose locks must extend {@link BaseLock}. */
export abstract class BaseLocker implements Locker {
  abstract acquire(locks: Wanted | readonly Wanted[], options?: WaitingOptions): Promise<Lock>;
  abstract acquire(locks: Wanted | readonly Wanted[], options: LockOptions): Promise<Lock | null>;

  request<T>(locks: Wanted | readonly Wanted[], work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: WaitingOptions, work: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(locks: Wanted | readonly Wanted[], options: LockOptions, work: (lock: Lock | null) => T): Promise<Awaited<T>>;
  async request<T>(
    locks: Wanted | readonly Wanted[],
    optionsOrWork: LockOptions | ((lock: Lock) => T),
    trailingWork?: (lock: Lock) => T,
  ): Promise<Awaited<T>> {
    const [options, work]: [LockOptions, typeof trailingWork] =
      typeof optionsOrWork === "function" ? [{}, optionsOrWork] : [optionsOrWork, trailingWork];
    if (typeof work !== "function") throw new TypeError("request: missing the callback to run while the lock is held");
    const lock = (await this.acquire(locks, options)) as BaseLock | null;
    // The lock is null only with `ifAvailable`, and that overload's callback accepts null.
    if (lock === null) return await work(lock as unknown as Lock);
    let result: Awaited<T>;
    lock.startWork();
    try {
      result = await work(lock);
      lock.endWork("succeeded");
    } catch (error) {
      lock.endWork(isCancellation(error, options.signal) ? "unknown" : "failed");
      throw lock.translateError(error);
    } finally {
      await lock.release();
    }
    lock.throwIfLostInUse();
    return result;
  }
}
