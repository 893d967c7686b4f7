import type { Renewer } from "./renewer.js";
import { formatHolders, type RawResponse } from "./reply.js";
import { Request } from "./request.js";
import { clearTimeout, monotonic, setTimeout } from "./runtime.js";
import type { Transport } from "./transport.js";

/** Minimum interval between reports, so that many waiting tasks do not flood the log. */
const REPORT_INTERVAL_MS = 10_000;
const LOOKUP_MS_MAX = 10_000;

/** Reports the cause of a long wait: the lock's holder, or a node failure. */
export class WaitReporter {
  readonly #transport: Transport;
  readonly #namespace: string | undefined;
  readonly #output: (message: string) => void;
  #nextReportAt = 0;

  constructor(transport: Transport, namespace: string | undefined, output = (message: string) => console.warn(`leasehold: ${message}`)) {
    this.#transport = transport;
    this.#namespace = namespace;
    this.#output = output;
  }

  /** Reports a wait. Returns false if reports are rate-limited or the cause is not yet known. */
  report(renewer: Renewer): boolean {
    if (monotonic() < this.#nextReportAt || !(renewer.isQueued || renewer.failure)) return false;
    this.#nextReportAt = monotonic() + REPORT_INTERVAL_MS;
    void this.#describeWait(renewer).then((detail) => {
      if (renewer.state.kind === "waiting") this.#output(`waiting for ${renewer.names.join(", ")}: ${detail}`);
    });
    return true;
  }

  async #describeWait(renewer: Renewer): Promise<string> {
    if (renewer.failure) return `retrying after a failure at ${renewer.failure}`;
    return `${await this.#describeBlocker(renewer)} (use ifAvailable to skip the wait)`;
  }

  /** Describes the holders of the first requested lock that is held. */
  async #describeBlocker(renewer: Renewer): Promise<string> {
    for (const name of renewer.names) {
      const response = await this.#lookUp(renewer, name);
      if (response === undefined) break;
      const holders = formatHolders(response);
      if (holders) return renewer.names.length === 1 ? `held by ${holders}` : `${name} is held by ${holders}`;
    }
    return "queued";
  }

  /** Fetches the state of a lock. Resolves to `undefined` if the request fails or the wait ends first. */
  #lookUp(renewer: Renewer, name: string): Promise<RawResponse | undefined> {
    return new Promise((resolve) => {
      const end = (response?: RawResponse) => {
        clearTimeout(timer);
        request.cancel();
        resolve(response);
      };
      const body = JSON.stringify({ namespace: this.#namespace, name });
      const request = new Request({ responded: (_, response) => end(response), failed: () => end() }, "lock", body);
      const timer = setTimeout(() => end(), LOOKUP_MS_MAX);
      void renewer.settled.then(() => end());
      this.#transport.hosts[renewer.node]?.send(request);
    });
  }
}
