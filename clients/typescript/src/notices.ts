import type { Keeper } from "./keeper.js";
import { type Answer, holdersOf } from "./reply.js";
import { Request } from "./request.js";
import { clearTimeout, monotonic, setTimeout } from "./runtime.js";
import type { Transport } from "./transport.js";

/** The minimum time between two notices, so that a thousand waiting tasks do not flood the log. */
const NOTICE_INTERVAL_MS = 10_000;
const LOOKUP_MS_MAX = 10_000;

/** Explains long waits: who holds the lock, or why no node can be reached. */
export class Notices {
  readonly #transport: Transport;
  readonly #namespace: string | undefined;
  readonly #output: (message: string) => void;
  #nextAt = 0;

  constructor(transport: Transport, namespace: string | undefined, output = (message: string) => console.warn(`leasehold: ${message}`)) {
    this.#transport = transport;
    this.#namespace = namespace;
    this.#output = output;
  }

  /** Reports this wait. Returns false if it is too early for that. */
  report(keeper: Keeper): boolean {
    if (monotonic() < this.#nextAt || !(keeper.isQueued || keeper.problem)) return false;
    this.#nextAt = monotonic() + NOTICE_INTERVAL_MS;
    void this.#explain(keeper).then((why) => {
      if (keeper.state.is === "waiting") this.#output(`waiting for ${keeper.names.join(", ")}: ${why}`);
    });
    return true;
  }

  async #explain(keeper: Keeper): Promise<string> {
    if (keeper.problem) return `retrying after a failure at ${keeper.problem}`;
    return `${await this.#blocker(keeper)} (use ifAvailable to skip the wait)`;
  }

  /** Describes the first of the locks that has a holder. */
  async #blocker(keeper: Keeper): Promise<string> {
    for (const name of keeper.names) {
      const answer = await this.#lookUp(keeper, name);
      if (answer === undefined) break;
      const holders = holdersOf(answer);
      if (holders) return keeper.names.length === 1 ? `held by ${holders}` : `${name} is held by ${holders}`;
    }
    return "queued";
  }

  /** Resolves with nothing if the request fails, or the wait ends first. */
  #lookUp(keeper: Keeper, name: string): Promise<Answer | undefined> {
    return new Promise((resolve) => {
      const end = (answer?: Answer) => {
        clearTimeout(timer);
        request.cancel();
        resolve(answer);
      };
      const body = JSON.stringify({ namespace: this.#namespace, name });
      const request = new Request({ responded: (_, answer) => end(answer), failed: () => end() }, "lock", body);
      const timer = setTimeout(() => end(), LOOKUP_MS_MAX);
      void keeper.settled.then(() => end());
      this.#transport.hosts[keeper.node]?.send(request);
    });
  }
}
