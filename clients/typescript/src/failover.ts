const BACKOFF_MIN_MS = 50;

/** Chooses the node for a hold's next request, and the backoff after failures. */
export class Failover {
  readonly #nodeCount: number;
  #node = 0;
  #failures = 0;
  /** Whether the node responded to the last request. Only a responsive node is sent long polls. */
  isResponsive = false;
  /** The time of the first failure since the last response, or infinity if there was none. */
  failingSince = Number.POSITIVE_INFINITY;

  constructor(nodeCount: number) {
    this.#nodeCount = nodeCount;
  }

  get node(): number {
    return this.#node;
  }

  /** Whether every node has failed since the last response. */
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

  /**
   * Records a failure and returns the backoff in milliseconds. It is 0 except after a full round through all nodes, and doubles with each
   * round.
   */
  onFailure(node: number, now: number, backoffMaxMs: number): number {
    // Stay on the current node if a late response has selected it in the meantime.
    if (node === this.#node) this.#node = (node + 1) % this.#nodeCount;
    this.isResponsive = false;
    this.failingSince = Math.min(this.failingSince, now);
    this.#failures += 1;
    const rounds = this.#failures / this.#nodeCount;
    return Number.isInteger(rounds) ? Math.min(BACKOFF_MIN_MS * 2 ** (rounds - 1), backoffMaxMs) : 0;
  }

  /** Resets the backoff, so that a release does not inherit it from failed hold requests. */
  resetBackoff(): void {
    this.#failures = 0;
  }
}
