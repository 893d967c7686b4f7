import { onAbort } from "./abort.js";
import type { Address } from "./address.js";
import { ClusterError } from "./errors.js";
import { UNREACHABLE_MS } from "./hold.js";
import type { Host } from "./host.js";
import { bodyOf, type Fields, parseError, type RawResponse } from "./reply.js";
import { Request } from "./request.js";
import { clearTimeout, monotonic, setTimeout } from "./runtime.js";
import { sleep } from "./sleep.js";
import { describeUnreachable } from "./state-error.js";
import type { Transport } from "./transport.js";

/** The response timeout, on top of the duration of a long poll. */
const TIMEOUT_MS = 2_500;
const LONG_POLL_MS = 3_000;
/** The pause of an idle watch that cannot use a long poll. */
const POLL_INTERVAL_MS = 500;
const [BACKOFF_MIN_MS, BACKOFF_MAX_MS] = [50, 1_000];
/** The array that a valid response to each call contains. */
const RESULT_FIELDS = { lock: "holders", locks: "locks", watch: "events" } as const;
export const GAP_REASONS: ReadonlySet<string> = new Set(["REVISION_GONE", "REVISION_AHEAD"]);

export type Selector = { readonly name: string } | { readonly prefix: string };
type Query = Selector & { readonly after?: string; readonly wait_ms?: number; readonly page_token?: string | undefined };

/** Sends reads and watch polls over plain HTTP, with failover. */
export class Reader {
  readonly #transport: Transport;
  readonly #namespace: string | undefined;
  #longPollCount = 0;

  constructor(transport: Transport, namespace: string | undefined) {
    this.#transport = transport;
    this.#namespace = namespace;
  }

  /** Tries all nodes in rounds, for `retryMs`. Rejects with a {@link ClusterError} or the signal's reason. */
  async read(call: keyof typeof RESULT_FIELDS, query: Query, signal: AbortSignal | undefined, retryMs = UNREACHABLE_MS): Promise<Fields> {
    const body = JSON.stringify({ namespace: this.#namespace, ...query });
    const action = `cannot ${call === "watch" ? call : "read"} ${JSON.stringify("name" in query ? query.name : query.prefix)}`;
    const deadline = monotonic() + retryMs;
    let rejectAt = Number.POSITIVE_INFINITY;
    for (let backoffMs = BACKOFF_MIN_MS; ; backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS)) {
      let [connectionError, nodeError] = ["", ""];
      // An error that is permanent on one node, although another node may succeed.
      let rejection: ClusterError | undefined;
      for (const [url, destination] of this.#destinations()) {
        signal?.throwIfAborted();
        const [request, response] = await send(destination, call, body, TIMEOUT_MS + (query.wait_ms ?? 0), signal);
        signal?.throwIfAborted();
        if (typeof response === "string") {
          connectionError = `${url}: ${response}`;
          continue;
        }
        const fields = bodyOf(response);
        if (response.status === 200 && Array.isArray(fields[RESULT_FIELDS[call]])) return fields;
        const error = parseError(response, fields);
        const { reason } = error;
        if (error.state === "failed") throw new ClusterError(`${action}: ${error.message} (${reason})`, reason);
        if (GAP_REASONS.has(reason)) rejection = new ClusterError(`${action}: ${error.failure}`, reason);
        else if (reason === "UNKNOWN_CALL")
          rejection ??= new ClusterError(`${action}: ${url} has no /v1/${call}; upgrade the nodes`, reason);
        else {
          nodeError = `${url}: ${error.failure}`;
          request.address?.reportFailure(request);
        }
      }
      const [now, failure] = [monotonic(), nodeError || connectionError];
      if (rejection !== undefined) {
        // A failing node may still have the events, so it gets some time to recover.
        rejectAt = Math.min(rejectAt, now + TIMEOUT_MS);
        if (!failure || now >= rejectAt) throw rejection;
      } else if (now >= deadline) throw new ClusterError(`${action}: ${describeUnreachable(failure, nodeError !== "")}`, "unreachable");
      await sleep(backoffMs, [signal]);
    }
  }

  /** Waits briefly for events after a revision. Retries until the signal aborts. */
  async poll(selector: Selector, after: string, signal: AbortSignal): Promise<Fields> {
    const poll = (waitMs: number) => this.read("watch", { ...selector, after, wait_ms: waitMs }, signal, Number.POSITIVE_INFINITY);
    if (this.#longPollCount >= this.#transport.watchLongPollsMax) {
      const response = await poll(0);
      if ((response.events as unknown[]).length === 0) await sleep(POLL_INTERVAL_MS, [signal]);
      return response;
    }
    this.#longPollCount += 1;
    try {
      return await poll(LONG_POLL_MS);
    } finally {
      this.#longPollCount -= 1;
    }
  }

  /** Yields every address, starting with the preferred one. A host whose name is not resolved yet is yielded itself. */
  *#destinations(): Generator<[url: string, destination: Host | Address]> {
    const { hosts, preferred } = this.#transport;
    for (const host of [...hosts.slice(preferred), ...hosts.slice(0, preferred)]) {
      if (host.addresses.length === 0) yield [host.url, host];
      for (const address of host.addresses) yield [host.url, address];
    }
  }
}

/** Sends one request, and resolves with its response or a failure message. */
function send(
  destination: Host | Address,
  call: keyof typeof RESULT_FIELDS,
  body: string,
  timeoutMs: number,
  signal: AbortSignal | undefined,
): Promise<[Request, RawResponse | string]> {
  return new Promise((resolve) => {
    const end = (request: Request, result: RawResponse | string) => {
      clearTimeout(timer);
      unsubscribe?.();
      request.cancel();
      resolve([request, result]);
    };
    const request = new Request({ responded: end, failed: end }, call, body);
    request.pool = "reads";
    const unsubscribe = signal && onAbort(signal, () => end(request, "request cancelled"));
    const timer = setTimeout(() => {
      request.address?.reportOverdue(request);
      end(request, "request timed out");
    }, timeoutMs);
    destination.send(request);
  });
}
