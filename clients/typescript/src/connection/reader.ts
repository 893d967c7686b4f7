import { onAbort } from "../common/abort.js";
import { LONG_AGO, NEVER } from "../common/clock.js";
import { ClusterError } from "../common/errors.js";
import { type Fields, stringField } from "../common/fields.js";
import { clearTimeout, monotonic, setTimeout } from "../common/runtime.js";
import { sleep } from "../common/sleep.js";
import { Slots, type SlotUser } from "../common/slots.js";
import { GAP_DELAY_MS, PAUSE_MS, PAUSES_MAX, READ_TIMEOUT_MS, TRY_LOCK_MS, UNREACHABLE_MS, WATCH_POLL_MS } from "../selection/constants.js";
import type { Response } from "../selection/verdict.js";
import type { Address } from "./address.js";
import {
  describeFailure,
  describeUnreachable,
  type Failure,
  failureOfResponse,
  mergeFailures,
  NO_RESPONSE,
  type NodeFailure,
  TIMED_OUT,
} from "./failure.js";
import { Request, type RequestSpec } from "./request.js";
import type { Transport } from "./transport.js";

/** The interval of an idle watch that cannot use a long poll. */
const POLL_INTERVAL_MS = 500;
const [BACKOFF_MIN_MS, BACKOFF_MAX_MS] = [50, 1_000];
/** Maximum number of concurrent reads other than long polls. More would time out while they wait for a connection. */
const SHORT_READS_MAX = 50;
/** The array that a valid response to each call contains. */
const RESULT_FIELDS = { lock: "holders", locks: "locks", watch: "events" } as const;

export type Selector = { readonly name: string } | { readonly prefix: string };
type Query = Selector & {
  readonly after?: string;
  readonly wait_ms?: number;
  readonly page_size?: number;
  readonly page_token?: string | undefined;
};

interface Read extends SlotUser {
  readonly call: keyof typeof RESULT_FIELDS;
  readonly body: string;
  readonly waitMs: number;
  /** The start of an error message. */
  readonly action: string;
  readonly signal: AbortSignal | undefined;
  deadline: number;
  /** The most informative failure of all rounds. */
  failure?: NodeFailure;
}

/** The outcome of one pass over all addresses. */
interface Round {
  result?: Fields;
  hasFailed?: true;
  /** The error of a node that lacks the events or the call. It has not failed, but another node may have them. */
  rejection?: ClusterError;
}

/** Sends reads and watch polls over plain HTTP, to the addresses in the pool's order. */
export class Reader {
  readonly #transport: Transport;
  readonly #namespace: string | undefined;
  readonly #shortReads = new Slots(() => SHORT_READS_MAX);
  #longPollCount = 0;
  #servedAt = LONG_AGO;
  /** The failure of any read since then. */
  #failure: NodeFailure | undefined;

  constructor(transport: Transport, namespace: string | undefined) {
    this.#transport = transport;
    this.#namespace = namespace;
  }

  /** Tries all addresses in rounds, for `retryMs`. Rejects with a {@link ClusterError} or the signal's reason. */
  async read(call: Read["call"], query: Query, signal: AbortSignal | undefined, retryMs = UNREACHABLE_MS): Promise<Fields> {
    const body = JSON.stringify({ namespace: this.#namespace, ...query });
    const action = `cannot ${call === "watch" ? call : "read"} ${JSON.stringify("name" in query ? query.name : query.prefix)}`;
    const read: Read = { call, body, waitMs: query.wait_ms ?? 0, action, signal, deadline: monotonic() + retryMs, wake() {} };
    try {
      return await this.#retry(read);
    } finally {
      this.#shortReads.release(read);
    }
  }

  async #retry(read: Read): Promise<Fields> {
    const { action, signal } = read;
    const { pool, clock } = this.#transport;
    let gapAt = NEVER;
    let pauseCount = 0;
    for (let backoffMs = BACKOFF_MIN_MS; ; backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS)) {
      signal?.throwIfAborted();
      if (pool.notBefore > clock.now()) await sleep(limit(pool.notBefore - clock.now(), read), [signal]);
      if (read.waitMs === 0) await this.#acquireSlot(read);
      const { result, hasFailed, rejection } = await this.#tryAll(read);
      // A watch has no deadline, so it must not keep a slot throughout an outage.
      if (read.deadline === NEVER) this.#shortReads.release(read);
      const now = monotonic();
      if (result !== undefined) {
        this.#servedAt = now;
        this.#failure = undefined;
        return result;
      }
      // A deadline that falls into a pause of this process is postponed.
      if (now > read.deadline + PAUSE_MS && pauseCount++ < PAUSES_MAX) read.deadline = now + TRY_LOCK_MS;
      // A read that has only waited for a slot reports what delayed the others.
      this.#failure = read.failure ?? this.#failure;
      if (now >= read.deadline) throw new ClusterError(`${action}: ${describeUnreachable(this.#failure)}`, "unreachable");
      // A failing node may still have the events, so it gets some time to recover.
      if (rejection?.reason === "REVISION_GONE") gapAt = Math.min(gapAt, now + GAP_DELAY_MS);
      if (rejection !== undefined && (!hasFailed || (rejection.reason === "REVISION_GONE" && now >= gapAt))) throw rejection;
      await sleep(limit(backoffMs, read), [signal]);
    }
  }

  /** Waits briefly for events after a revision. Retries until the signal aborts. */
  async poll(selector: Selector, after: string, signal: AbortSignal): Promise<Fields> {
    const isLong = this.#longPollCount < this.#transport.network.optionalLongPollsMax;
    // The minimum for a long poll avoids a busy loop if a node responds without waiting.
    const nextPollAt = monotonic() + (isLong ? BACKOFF_MIN_MS : POLL_INTERVAL_MS);
    if (isLong) this.#longPollCount += 1;
    try {
      const result = await this.read("watch", { ...selector, after, wait_ms: isLong ? WATCH_POLL_MS : 0 }, signal, NEVER);
      const pauseMs = nextPollAt - monotonic();
      if ((result.events as unknown[]).length === 0 && pauseMs > 0) await sleep(pauseMs, [signal]);
      return result;
    } finally {
      if (isLong) this.#longPollCount -= 1;
    }
  }

  async #acquireSlot(read: Read): Promise<void> {
    const turn = new Promise<void>((resolve) => {
      read.wake = resolve;
    });
    while (!this.#shortReads.acquire(read) && !read.signal?.aborted && monotonic() < read.deadline) {
      await sleep(limit(READ_TIMEOUT_MS, read), [read.signal], turn);
      // The wait for a slot counts only since the last read that a node has served.
      read.deadline = Math.max(read.deadline, this.#servedAt + UNREACHABLE_MS);
    }
  }

  async #tryAll(read: Read): Promise<Round> {
    const { call, body, waitMs, action, signal } = read;
    const { pool, clock } = this.#transport;
    const round: Round = {};
    const tried = new Set<Address>();
    for (let address: Address | undefined = pool.current; address; address = pool.addresses.find((other) => !tried.has(other))) {
      tried.add(address);
      signal?.throwIfAborted();
      if (monotonic() >= read.deadline) return { hasFailed: true };
      const spec: RequestSpec = { call, body, waitMs, kind: "new", sentAt: clock.now() };
      const outcome = await this.#send(address, spec, read);
      signal?.throwIfAborted();
      const { url } = address.target;
      if (outcome === undefined) continue;
      if (!("status" in outcome)) {
        round.hasFailed = true;
        read.failure = mergeFailures(read.failure, url, outcome);
        continue;
      }
      if (outcome.status === 200 && Array.isArray(outcome.body[RESULT_FIELDS[call]])) return { result: outcome.body };
      const [reason, failure] = [stringField(outcome.body, "reason"), failureOfResponse(outcome)];
      const error = new ClusterError(`${action}: ${stringField(outcome.body, "message") || reason} (${reason})`, reason);
      if (reason === "REVISION_AHEAD") throw error;
      if (reason === "REVISION_GONE") {
        round.rejection = error;
      } else if (reason === "UNKNOWN_CALL") {
        const message = `HTTP 404 for /v1/${call}; upgrade the nodes`;
        round.rejection ??= new ClusterError(`${action}: ${describeFailure({ ...failure, url, message })}`, reason);
      } else {
        const verdict = this.#transport.recordError(address, spec, outcome, clock.now());
        if (verdict === "final") throw error;
        round.hasFailed = true;
        read.failure = mergeFailures(read.failure, url, failure);
        if (verdict === "slow-down") break;
      }
    }
    return round;
  }

  /** Sends one request. Resolves with undefined if the signal aborts, or if a DNS lookup has replaced the address. */
  #send(address: Address, spec: RequestSpec, read: Read): Promise<Response | Failure | undefined> {
    const transport = this.#transport;
    return new Promise((resolve) => {
      const end = (outcome?: Response | Failure) => {
        clearTimeout(timer);
        unsubscribe?.();
        unguard?.();
        request.cancel();
        resolve(outcome);
      };
      const request = new Request({ responded: (_, response) => end(response), failed: (_, failure) => end(failure) }, spec);
      request.pool = "reads";
      const unsubscribe = read.signal && onAbort(read.signal, end);
      // Plain HTTP reveals a hung node or a lost quorum only as a timeout, but the liveness check of the WebSocket names the cause.
      const checksLiveness = spec.waitMs > 0 || read.failure?.severity === NO_RESPONSE;
      const unguard = checksLiveness ? transport.connect(address, spec.sentAt)?.guardRead(end, spec.sentAt) : undefined;
      const timeoutMs = limit(spec.waitMs + READ_TIMEOUT_MS, read);
      const timer = setTimeout(() => {
        // A request that the read's deadline cuts short is no failure of its address, so an earlier failure remains the cause.
        if (timeoutMs < spec.waitMs + READ_TIMEOUT_MS) return end(read.failure ?? TIMED_OUT);
        address.reportOverdue(request, transport.clock.now());
        end(TIMED_OUT);
      }, timeoutMs);
      transport.send(request, address);
    });
  }
}

/** Shortens a duration so that it ends by the read's deadline. */
function limit(ms: number, { deadline }: Read): number {
  return Math.min(ms, Math.max(0, Math.ceil(deadline - monotonic())));
}
