import { ChurnMap } from "./churn-map.js";

/** Maps each key to a non-empty set of short-lived values. */
export class MultiMap<V> {
  readonly #sets = new ChurnMap<string, Set<V>>();

  get(key: string): ReadonlySet<V> | undefined {
    return this.#sets.get(key);
  }

  add(key: string, value: V): void {
    this.#sets.set(key, (this.#sets.get(key) ?? new Set<V>()).add(value));
  }

  remove(key: string, value: V): void {
    const values = this.#sets.get(key);
    if (values?.delete(value) && values.size === 0) this.#sets.delete(key);
  }
}
