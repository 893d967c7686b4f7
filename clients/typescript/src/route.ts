const PAUSE_MIN_MS = 50;

/** Which node is asked next, and after which pause. */
export class Route {
  readonly #nodes: number;
  #node = 0;
  #failures = 0;
  /** Whether the node has answered the last request, so that it may be trusted with a longer one. */
  isTried = false;
  /** Since when no node has answered. */
  failingSince = Number.POSITIVE_INFINITY;

  constructor(nodes: number) {
    this.#nodes = nodes;
  }

  get node(): number {
    return this.#node;
  }

  /** Whether each node has failed since the last response. */
  get hasFailedEverywhere(): boolean {
    return this.#failures >= this.#nodes;
  }

  moveTo(node: number): void {
    this.#node = node;
  }

  answered(node: number): void {
    this.#node = node;
    this.isTried = true;
    this.#failures = 0;
    this.failingSince = Number.POSITIVE_INFINITY;
  }

  /** Returns how long to pause. There is a break only after each round through all nodes, a longer one each time. */
  failed(node: number, now: number, pauseMaxMs: number): number {
    // Meanwhile another one may have answered late.
    if (node === this.#node) this.#node = (node + 1) % this.#nodes;
    this.isTried = false;
    this.failingSince = Math.min(this.failingSince, now);
    this.#failures += 1;
    const rounds = this.#failures / this.#nodes;
    return Number.isInteger(rounds) ? Math.min(PAUSE_MIN_MS * 2 ** (rounds - 1), pauseMaxMs) : 0;
  }

  /** The next request is another one, and no pause is due for it. */
  startRound(): void {
    this.#failures = 0;
  }
}
