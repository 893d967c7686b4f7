import type { Keeper } from "./keeper.js";
import { holdersOf } from "./reply.js";
import { clearTimeout, monotonic, setTimeout } from "./runtime.js";
import type { Post } from "./transport.js";

/** A shorter wait is not reported. */
const NOTICE_AFTER_MS = 1_000;
/** The minimum time between two notices, so that a thousand waiting tasks do not flood the log. */
const NOTICE_INTERVAL_MS = 10_000;
const LOOKUP_MS_MAX = 10_000;

/** Explains long waits: who holds the lock, or why no node can be reached. */
export class Notices {
  readonly #post: Post;
  readonly #namespace: string | undefined;
  readonly #report: (message: string) => void;
  #nextAt = 0;

  constructor(post: Post, namespace: string | undefined, report = (message: string) => console.warn(`leasehold: ${message}`)) {
    this.#post = post;
    this.#namespace = namespace;
    this.#report = report;
  }

  /** Reports this wait once, unless it ends first. */
  watch(keeper: Keeper, names: readonly string[]): void {
    let lookup: AbortController | undefined;
    const check = async () => {
      if (!(keeper.isQueued || keeper.problem) || monotonic() < this.#nextAt) {
        timer = setTimeout(check, NOTICE_AFTER_MS);
        return;
      }
      this.#nextAt = monotonic() + NOTICE_INTERVAL_MS;
      lookup = new AbortController();
      timer = setTimeout(() => lookup?.abort(), LOOKUP_MS_MAX);
      const why = keeper.problem
        ? `retrying after a failure at ${keeper.problem}`
        : `${await this.#blocker(keeper.node, names, lookup.signal)} (use ifAvailable to skip the wait)`;
      if (keeper.state.is === "waiting") this.#report(`waiting for ${names.join(", ")}: ${why}`);
    };
    let timer = setTimeout(check, NOTICE_AFTER_MS);
    void keeper.settled.then(() => {
      clearTimeout(timer);
      lookup?.abort();
    });
  }

  /** Describes the first of these locks that has a holder. */
  async #blocker(node: string, names: readonly string[], signal: AbortSignal): Promise<string> {
    try {
      for (const name of names) {
        const body = JSON.stringify({ namespace: this.#namespace, name });
        const holders = holdersOf(await this.#post({ url: `${node}/v1/lock`, body, signal, outlivesPage: false }));
        if (holders) return names.length === 1 ? `held by ${holders}` : `${name} is held by ${holders}`;
      }
    } catch {
      // The wait itself handles failures of nodes.
    }
    return "queued";
  }
}
