const BACKOFF_MIN_MS = 50;

/** Which node is asked next, and after which pause. */
export class Failover {
  readonly #nodeCount: number;
  #node = 0;
  #failures = 0;
  /** Whether the node has answered the last request, so that it may be trusted with a longer one. */
  isResponsive = false;
  /** Since when no node has answered. */
  failingSince = Number.POSITIVE_INFINITY;

  constructor(nodeCount: number) {
    this.#nodeCount = nodeCount;
  }

  get node(): number {
    return this.#node;
  }

  /** Whether each node has failed since the last response. */
  get haveAllNodesFailed(): boolean {
    return this.#failures >= this.#nodeCount;
  }

  moveTo(node: number): void {
    this.#node = node;
  }

  onResponse(node: number): void {
    this.#node = node;
    this.isResponsive = true;
    this.#failures = 0;
    this.failingSince = Number.POSITIVE_INFINITY;
  }

  /** Returns how long to pause. There is a break only after each round through all nodes, a longer one each time. */
  onFailure(node: number, now: number, backoffMaxMs: number): number {
    // Meanwhile another one may have answered late.
    if (node === this.#node) this.#node = (node + 1) % this.#nodeCount;
    this.isResponsive = false;
    this.failingSince = Math.min(this.failingSince, now);
    this.#failures += 1;
    const rounds = this.#failures / this.#nodeCount;
    return Number.isInteger(rounds) ? Math.min(BACKOFF_MIN_MS * 2 ** (rounds - 1), backoffMaxMs) : 0;
  }

  /** The next request is another one, and no pause is due for it. */
  resetBackoff(): void {
    this.#failures = 0;
  }
}
