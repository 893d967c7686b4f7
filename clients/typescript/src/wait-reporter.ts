import { clearTimeout, monotonic, setTimeout } from "./common/runtime.js";
import { describeFailure } from "./connection/failure.js";
import { Request } from "./connection/request.js";
import type { Transport } from "./connection/transport.js";
import type { Renewer } from "./hold/renewer.js";
import { type LockInfo, parseLockInfo } from "./lock-info.js";
import { READ_TIMEOUT_MS } from "./selection/constants.js";
import type { Response } from "./selection/verdict.js";

/** Minimum interval between reports, so that many waiting tasks do not flood the log. */
const REPORT_INTERVAL_MS = 10_000;
/** Maximum number of holders to list by name. */
const OWNERS_MAX = 3;

/** Reports the cause of a long wait for a lock or for the confirmation of a release. */
export class WaitReporter {
  readonly #transport: Transport;
  readonly #namespace: string | undefined;
  readonly #output: (message: string) => void;
  #nextReportAt = 0;
  /** Limited separately, so that ordinary waits cannot hide a deadlock. */
  #nextSelfWaitReportAt = 0;
  #nextReleaseReportAt = 0;

  constructor(transport: Transport, namespace: string | undefined, output = (message: string) => console.warn(`leasehold: ${message}`)) {
    this.#transport = transport;
    this.#namespace = namespace;
    this.#output = output;
  }

  /** Reports a wait. Returns false if reports are rate-limited or the cause is not yet known. */
  report(renewer: Renewer): boolean {
    const now = monotonic();
    const { selfHeldName } = renewer;
    if (selfHeldName === undefined) {
      if (now < this.#nextReportAt || !(renewer.isQueued || renewer.failure)) return false;
      this.#nextReportAt = now + REPORT_INTERVAL_MS;
    } else {
      if (now < this.#nextSelfWaitReportAt) return false;
      this.#nextSelfWaitReportAt = now + REPORT_INTERVAL_MS;
    }
    this.#describeWait(renewer, selfHeldName)
      .then((detail) => renewer.state.kind === "waiting" && this.#output(`waiting for ${renewer.names.join(", ")}: ${detail}`))
      .catch((error) => console.warn("leasehold: the onWait hook failed:", error));
    return true;
  }

  reportUnconfirmedRelease({ names }: Renewer): void {
    if (monotonic() < this.#nextReleaseReportAt) return;
    this.#nextReleaseReportAt = monotonic() + REPORT_INTERVAL_MS;
    console.warn(`leasehold: no node has confirmed the release of ${names.join(", ")}: it may stay held until its TTL expires`);
  }

  async #describeWait(renewer: Renewer, selfHeldName: string | undefined): Promise<string> {
    if (selfHeldName !== undefined) {
      return `this client already holds ${selfHeldName}; if this request is nested in that one, it can wait forever (use locks.reentrant())`;
    }
    if (renewer.failure) return `retrying after a failure at ${describeFailure(renewer.failure)}`;
    return `${await this.#describeBlocker(renewer)} (use ifAvailable to skip the wait)`;
  }

  /** Describes the first requested lock that is held or reserved. */
  async #describeBlocker(renewer: Renewer): Promise<string> {
    const { pool, clock } = this.#transport;
    for (const name of renewer.names) {
      if (clock.now() < pool.notBefore) break;
      const response = await this.#lookUp(renewer, name);
      if (response === undefined) break;
      const use = describeUse(parseLockInfo(response.body));
      if (use) return renewer.names.length === 1 ? use : `${name} is ${use}`;
    }
    return "queued";
  }

  /** Fetches the state of a lock. Resolves to `undefined` if the request fails or the wait ends first. */
  #lookUp(renewer: Renewer, name: string): Promise<Response | undefined> {
    return new Promise((resolve) => {
      const end = (response?: Response) => {
        clearTimeout(timer);
        request.cancel();
        resolve(response);
      };
      const body = JSON.stringify({ namespace: this.#namespace, name });
      const spec = { call: "lock", body, kind: "new", waitMs: 0, sentAt: this.#transport.clock.now() } as const;
      const request = new Request({ responded: (_, response) => end(response), failed: () => end() }, spec);
      // These lookups are rare, so they do not leave a connection open next to the WebSocket.
      request.pool = undefined;
      const timer = setTimeout(() => end(), READ_TIMEOUT_MS);
      void renewer.settled.then(() => end());
      this.#transport.send(request);
    });
  }
}

function describeUse({ holders, reservations }: LockInfo): string | undefined {
  const owners = holders.slice(0, OWNERS_MAX).map(({ owner }) => owner);
  if (owners.length > 0) return `held by ${owners.join(", ")}${holders.length > OWNERS_MAX ? " and others" : ""}`;
  if (reservations.length === 0) return undefined;
  return `reserved by a minimum hold for another ${Math.ceil(Math.min(...reservations.map(({ leftMs }) => leftMs)) / 1_000)} s`;
}
