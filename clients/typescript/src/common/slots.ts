import { ChurnMap } from "./churn-map.js";

export interface SlotUser {
  /** Called when this queued user is assigned a slot. */
  wake(): void;
}

/** A counting semaphore with a FIFO queue. */
export class Slots {
  readonly #limit: () => number;
  readonly #owners = new ChurnMap<SlotUser, true>();
  readonly #queue = new Set<SlotUser>();

  constructor(limit: () => number) {
    this.#limit = limit;
  }

  /** Acquires a slot, or queues the user if none is free. Returns whether the user has a slot. */
  acquire(user: SlotUser): boolean {
    if (this.#queue.size === 0 && this.#owners.size < this.#limit()) this.#owners.set(user, true);
    else if (!this.#owners.get(user)) this.#queue.add(user);
    return this.#owners.get(user) === true;
  }

  /** Like {@link acquire}, but never queues, and acquires a slot only while fewer than half are in use. */
  acquireSpare(user: SlotUser): boolean {
    if (this.#owners.size < this.#limit() / 2) this.#owners.set(user, true);
    return this.#owners.get(user) === true;
  }

  /** Frees the user's slot or queue position. With `admitsAll`, all queued users get a slot regardless of the limit. */
  release(user: SlotUser, admitsAll = false): void {
    if (!this.#owners.delete(user)) this.#queue.delete(user);
    if (this.#queue.size === 0) return;
    for (const next of this.#queue) {
      if (!admitsAll && this.#owners.size >= this.#limit()) return;
      this.#queue.delete(next);
      this.#owners.set(next, true);
      next.wake();
    }
  }
}
