const DELETES_PER_COPY = 256;

/**
 * A map for short-lived entries. V8 links each outgrown hash table of a `Map` to its successor, so one table in the old generation keeps
 * every later entry alive until the next full garbage collection. Copying the map periodically breaks that chain.
 */
export class ChurnMap<K, V> {
  #map = new Map<K, V>();
  #deletes = 0;

  get size(): number {
    return this.#map.size;
  }

  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  set(key: K, value: V): void {
    this.#map.set(key, value);
  }

  delete(key: K): boolean {
    if (!this.#map.delete(key)) return false;
    this.#deletes += 1;
    if (this.#deletes > DELETES_PER_COPY + 4 * this.#map.size) {
      this.#deletes = 0;
      this.#map = new Map(this.#map);
    }
    return true;
  }

  /** Iterates in insertion order. */
  values(): IterableIterator<V> {
    return this.#map.values();
  }
}
