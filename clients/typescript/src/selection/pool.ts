import { LONG_AGO } from "../common/clock.js";
import { LEADER_COOLDOWN_MS, RECONNECT_INTERVAL_MS, SEARCH_BACKOFF_MAX_MS, SEARCH_BACKOFF_MIN_MS, SLOW_DOWN_MAX_MS } from "./constants.js";

class Entry<A> {
  readonly address: A;
  succeededAt = LONG_AGO;
  failedAt = LONG_AGO;
  reconnectedAt = LONG_AGO;
  notBefore = 0;

  constructor(address: A) {
    this.address = address;
  }
}

/**
 * Orders the addresses of a cluster. Holds, reads and watches all use the first one. Events for an address that is not in the pool are
 * ignored. tests/vectors/selection/README.md specifies the rules.
 */
export class Pool<A> {
  #entries: Entry<A>[] = [];
  /** Whether the first address last reported that it is the leader. */
  #isOnLeader = false;
  #nextSearchAt = LONG_AGO;
  #searchBackoffMs = 0;

  /** The address for the next request. */
  get current(): A {
    return this.#first.address;
  }

  /** The earliest time at which a new acquire or a read may be sent to the current address. */
  get notBefore(): number {
    return this.#first.notBefore;
  }

  get size(): number {
    return this.#entries.length;
  }

  /** All addresses, in order of preference. */
  get addresses(): A[] {
    return this.#entries.map(({ address }) => address);
  }

  /** Puts the added addresses in the place of the first removed one, or at the end. */
  replace(removed: readonly A[], added: readonly A[]): void {
    const index = this.#entries.findIndex(({ address }) => removed.includes(address));
    if (index === 0) this.#isOnLeader = false;
    this.#entries = this.#entries.filter(({ address }) => !removed.includes(address));
    this.#entries.splice(index < 0 ? this.size : index, 0, ...added.map((address) => new Entry(address)));
  }

  /** Records that the response to a hold or a release was final. */
  onSuccess(address: A, now: number): void {
    const entry = this.#find(address);
    if (entry !== undefined) entry.succeededAt = now;
    if (entry !== this.#first || !this.#isOnLeader) return;
    this.#nextSearchAt = LONG_AGO;
    this.#searchBackoffMs = 0;
  }

  /**
   * Records the failure of a request that was sent at `since`. Returns whether the address's connections must be replaced: behind a load
   * balancer, a new connection may reach another node.
   */
  onFailure(address: A, since: number, now: number): boolean {
    const entry = this.#find(address);
    if (entry === undefined) return false;
    if (entry === this.#first) this.#isOnLeader = false;
    this.#entries = [...this.#entries.filter((other) => other !== entry), entry];
    if (since < entry.failedAt) return false;
    entry.failedAt = now;
    if (now - entry.reconnectedAt < RECONNECT_INTERVAL_MS) return false;
    entry.reconnectedAt = now;
    return true;
  }

  /** Like {@link onFailure}, for a response that was due at `since`. Has no effect if another request has succeeded meanwhile. */
  onTimeout(address: A, since: number, now: number): boolean {
    const entry = this.#find(address);
    return entry !== undefined && entry.succeededAt <= since && this.onFailure(address, since, now);
  }

  /** Records the role that a node reports. Returns whether to search for the leader, by connecting to all other addresses. */
  onRole(address: A, isLeader: boolean, now: number): boolean {
    const entry = this.#find(address);
    if (isLeader && !this.#isOnLeader && entry !== undefined && now - entry.failedAt >= LEADER_COOLDOWN_MS) {
      this.#entries = [entry, ...this.#entries.filter((other) => other !== entry)];
      this.#isOnLeader = true;
    }
    if (isLeader || entry !== this.#first) return false;
    this.#isOnLeader = false;
    if (now < this.#nextSearchAt) return false;
    this.#searchBackoffMs = Math.min(Math.max(2 * this.#searchBackoffMs, SEARCH_BACKOFF_MIN_MS), SEARCH_BACKOFF_MAX_MS);
    this.#nextSearchAt = now + this.#searchBackoffMs;
    return true;
  }

  /** Postpones the new acquires and reads that would be sent to an address. */
  delay(address: A, delayMs: number, now: number): void {
    const entry = this.#find(address);
    if (entry !== undefined) entry.notBefore = Math.max(entry.notBefore, now + Math.min(delayMs, SLOW_DOWN_MAX_MS));
  }

  get #first(): Entry<A> {
    const first = this.#entries[0];
    if (first === undefined) throw new Error("the address pool is empty");
    return first;
  }

  #find(address: A): Entry<A> | undefined {
    for (const entry of this.#entries) if (entry.address === address) return entry;
    return undefined;
  }
}
