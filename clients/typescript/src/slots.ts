import { ChurnMap } from "./churn-map.js";

export interface SlotUser {
  /** A slot has been assigned to it. */
  wake(): void;
}

/** A counting semaphore whose free slots go to the user that has waited longest. */
export class Slots {
  readonly #limit: () => number;
  readonly #owners = new ChurnMap<SlotUser, true>();
  readonly #queue = new Set<SlotUser>();

  constructor(limit: () => number) {
    this.#limit = limit;
  }

  /** Returns whether the user has a slot now. Otherwise it is queued. */
  acquire(user: SlotUser): boolean {
    if (this.#queue.size === 0 && this.#owners.size < this.#limit()) this.#owners.set(user, true);
    else if (!this.#owners.get(user)) this.#queue.add(user);
    return this.#owners.get(user) === true;
  }

  /** Like {@link acquire}, but it leaves half of the slots to others, and does not queue. */
  acquireSpare(user: SlotUser): boolean {
    if (this.#owners.size < this.#limit() / 2) this.#owners.set(user, true);
    return this.#owners.get(user) === true;
  }

  /** Frees the user's slot or queue position. With `admitsAll`, all queued users get a slot, beyond the limit. */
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
