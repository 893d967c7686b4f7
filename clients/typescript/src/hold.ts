import { Failover } from "./failover.js";
import { type Grant, type LossReason, parseReply, type RawResponse, type Reply } from "./reply.js";

/** The parameters of a hold. */
export interface HoldSpec {
  /** The fields that are identical in all hold requests, including the id. */
  readonly fields: Readonly<Record<string, unknown>> & { readonly id: string };
  readonly ttlMs: number;
  /** Whether to queue for the locks. False for a try-lock. */
  readonly shouldWait: boolean;
}

/** The state of a hold. All states except `waiting` and `held` are terminal. */
export type State =
  | { readonly kind: "waiting" }
  | { readonly kind: "held"; readonly deadline: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly kind: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly kind: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  | { readonly kind: "failed"; readonly reason: string; readonly message: string }
  | { readonly kind: "released" };

/** A request that the caller must send. */
export interface Attempt {
  readonly number: number;
  readonly node: number;
  readonly call: "hold" | "release";
  /** The JSON request body. */
  readonly body: string;
  /** How long the node may delay its response (long poll). */
  readonly waitMs: number;
}

interface PendingAttempt extends Attempt {
  readonly sentAt: number;
  /** The time at which the hold fails over to the next node. A later response is still accepted. */
  readonly timeoutAt: number;
}

/** The duration of a long poll, as a fraction of the TTL and as an upper bound. */
const [LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS] = [1 / 6, 10_000];
/** The response timeout on top of the long poll duration, as a fraction of the TTL and as an upper bound. */
const [TIMEOUT_TTL_FRACTION, TIMEOUT_MAX_MS] = [1 / 12, 2_500];
/** Upper bound on the delay between renewals. A lock that is released within the delay needs no renewal. */
const RENEWAL_DELAY_MAX_MS = 1_000;
/** Minimum interval between long polls, in case a node responds early. */
const POLL_DELAY_MS = 50;
/** How long an acquire retries before it fails as unreachable. A try-lock gives up sooner, after `TIMEOUT_MAX_MS`. */
export const [UNREACHABLE_MS, TRY_LOCK_UNREACHABLE_MS] = [10_000, TIMEOUT_MAX_MS];
/** Failure priorities, from least to most informative. */
const [CONNECTION_ERROR, NO_RESPONSE, ERROR_RESPONSE] = [0, 1, 2];
/** Maximum number of requests in flight. */
const PENDING_MAX = 4;
const WAITING: State = { kind: "waiting" };
const RELEASED: State = { kind: "released" };
const MIN_HOLD_UNSUPPORTED: State = {
  kind: "failed",
  reason: "LEVEL_TOO_LOW",
  message: "the cluster does not support minHoldMs; upgrade the nodes and run `leasehold cluster raise-level`",
};

/**
 * The state machine of one hold, from its first request until its release is confirmed. It does no I/O and reads no clock: the caller
 * passes in responses and the current time in milliseconds. `tests/vectors/README.md` specifies the rules, which all clients share.
 */
export class Hold {
  readonly #spec: HoldSpec;
  /** The JSON encoding of the constant fields, without the closing brace. */
  readonly #bodyPrefix: string;
  readonly #failover: Failover;
  readonly #responseTimeoutMs: number;
  #unreachableMs: number;
  #state = WAITING;
  #pending: PendingAttempt[] = [];
  /** The most recent request, until it completes or times out. */
  #current: PendingAttempt | undefined;
  #sendAt: number;
  /** The most recent request, if it succeeded. The next request is scheduled relative to it. */
  #lastCompleted: PendingAttempt | undefined;
  #requestCount = 0;
  #holdRequestCount = 0;
  #token: bigint | undefined;
  /** The time by which the hold has expired on the cluster, even if the last request was granted. */
  #clusterExpiryAt: number;
  #isReleasing = false;
  /** Whether a release has been sent. At least one is sent even after the TTL, because log time stops while the cluster is unavailable. */
  #hasAttemptedRelease = false;
  #isFinished = false;
  /** Whether the wait timeout has elapsed. A hold that is not yet queued then behaves like a try-lock. */
  #isTimedOut = false;
  /** Whether a request was retried after an interruption and no response has arrived since. */
  #isRetrying = false;
  /** Whether a node has responded with `waiting`. */
  isQueued = false;
  /** Whether the hold may still exist on the cluster although it has ended locally. */
  mayRemainOnCluster = false;
  /** Whether the first request may be sent. Starting too many holds concurrently would cause timeouts. */
  mayStart = true;
  /** Whether requests may use long polling. Over plain HTTP, each long poll occupies a connection. */
  mayLongPoll = true;
  /** The most informative failure since the last successful response. */
  failure: { readonly node: number; readonly detail: string; readonly priority: number } | undefined;

  constructor(spec: HoldSpec, nodeCount: number, now: number) {
    this.#spec = spec;
    this.#bodyPrefix = JSON.stringify(spec.fields).slice(0, -1);
    this.#failover = new Failover(nodeCount);
    this.#responseTimeoutMs = Math.min(spec.ttlMs * TIMEOUT_TTL_FRACTION, TIMEOUT_MAX_MS);
    this.#unreachableMs = spec.shouldWait ? UNREACHABLE_MS : TRY_LOCK_UNREACHABLE_MS;
    this.#sendAt = now;
    this.#clusterExpiryAt = now;
  }

  get state(): State {
    return this.#state;
  }

  get shouldWait(): boolean {
    return this.#spec.shouldWait;
  }

  get hasStarted(): boolean {
    return this.#requestCount > 0;
  }

  /** Whether a request has failed since the last response. */
  get isFailing(): boolean {
    return this.#failover.failingSince < Number.POSITIVE_INFINITY;
  }

  /** The index of the node for the next request, which is normally the one that responded last. */
  get node(): number {
    return this.#failover.node;
  }

  /** Whether the state is terminal and no release remains to be sent or confirmed. */
  get isFinished(): boolean {
    return this.#isFinished;
  }

  /** The time at which {@link next} must be called, unless a response arrives earlier. */
  get wakeAt(): number {
    if (this.#isFinished) return Number.POSITIVE_INFINITY;
    const soonest = this.#current?.timeoutAt ?? this.#dueAt;
    if (this.#state.kind === "held") return Math.min(soonest, this.#state.deadline);
    return this.#state.kind === "waiting" ? Math.min(soonest, this.#failover.failingSince + this.#unreachableMs) : soonest;
  }

  /** Returns the number of the current request if it has timed out. The following call to {@link next} fails over. */
  overdueRequest(now: number): number | undefined {
    return this.#current && now >= this.#current.timeoutAt ? this.#current.number : undefined;
  }

  /** Directs the next request to `node`, unless a request is pending or a failover is in progress. */
  moveTo(node: number): void {
    if (!this.#current && !this.isFailing) this.#failover.moveTo(node);
  }

  /** Returns the next request to send. Call it repeatedly until it returns `undefined`. */
  next(now: number): Attempt | undefined {
    if (this.#current && now >= this.#current.timeoutAt) {
      this.#recordFailure(this.#current, "request timed out", NO_RESPONSE, now);
      this.#failOver(this.#current, now);
    }
    this.checkDeadlines(now);
    return this.#isFinished || this.#current || now < this.#dueAt ? undefined : this.#startAttempt(now);
  }

  /** Applies the state transitions that are due at `now`. */
  checkDeadlines(now: number): void {
    if (this.#state.kind === "held") {
      if (now >= this.#state.deadline) this.#end({ kind: "lost", reason: "expired", note: "" }, now);
    } else if (this.#state.kind === "waiting") {
      if (now >= this.#failover.failingSince + this.#unreachableMs) this.#end(this.#unreachableState(), now);
    } else if (now >= this.#clusterExpiryAt && this.#hasAttemptedRelease && !this.#current) {
      this.#finish();
    }
  }

  /** Releases the locks, or cancels the wait for them. */
  release(now: number): void {
    this.checkDeadlines(now);
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end(RELEASED, now);
  }

  /**
   * Handles the wait timeout. It only limits queueing, so a first attempt continues. If no node responds, the hold fails as unreachable.
   */
  timeOut(now: number): void {
    this.#isTimedOut = true;
    if (!this.isQueued) this.#unreachableMs = TRY_LOCK_UNREACHABLE_MS;
    this.checkDeadlines(now);
    if (this.#state.kind !== "waiting" || !(this.isQueued || this.#failover.haveAllNodesFailed)) return;
    this.#end(this.#failover.isResponsive ? RELEASED : this.#unreachableState(), now);
  }

  /** Releases the locks and reports them as lost, because the application can no longer use them. */
  abandon(now: number, note: string, reason: LossReason = "released"): void {
    this.checkDeadlines(now);
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end({ kind: "lost", reason, note }, now);
  }

  /** Returns whether a response to this request would still be applied. */
  isPending(number: number): boolean {
    return this.#findPending(number) !== undefined;
  }

  /** Applies a response. Returns false if a healthy node would not have sent it. */
  onResponse(number: number, response: RawResponse, now: number): boolean {
    this.checkDeadlines(now);
    const request = this.#findPending(number);
    if (request === undefined) return true;
    const reply = parseReply(response);
    const failure = request.call === "release" ? this.#applyReleaseReply(reply) : this.#applyHoldReply(request, reply, now);
    if (failure !== undefined) this.onFailure(number, failure, now, ERROR_RESPONSE);
    return reply.state !== "unusable";
  }

  /**
   * Handles the loss of an established connection. The request is retried immediately; only a second consecutive interruption counts as a
   * failure.
   */
  onInterruption(number: number, detail: string, now: number): void {
    if (this.#isRetrying || number !== this.#current?.number) {
      this.onFailure(number, detail, now);
      return;
    }
    this.#isRetrying = true;
    this.#pending = this.#pending.filter((attempt) => attempt.number !== number);
    this.#current = undefined;
    this.#lastCompleted = undefined;
    this.#sendAt = now;
  }

  /** Handles a request that ended without a usable response. */
  onFailure(number: number, detail: string, now: number, priority = CONNECTION_ERROR): void {
    const request = this.#findPending(number);
    this.#pending = this.#pending.filter((attempt) => attempt !== request);
    if (request === undefined) return;
    this.#recordFailure(request, detail, priority, now);
    if (request === this.#current) this.#failOver(request, now);
  }

  #findPending(number: number): PendingAttempt | undefined {
    for (const attempt of this.#pending) if (attempt.number === number) return attempt;
    return undefined;
  }

  /** The time at which the next request is due. */
  get #dueAt(): number {
    if (this.#lastCompleted === undefined) return this.mayStart ? this.#sendAt : Number.POSITIVE_INFINITY;
    const { sentAt, waitMs } = this.#lastCompleted;
    const { ttlMs } = this.#spec;
    if (!this.mayLongPoll) return sentAt + Math.min(ttlMs * LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS);
    if (this.#state.kind === "held") return sentAt + Math.min(ttlMs * TIMEOUT_TTL_FRACTION, RENEWAL_DELAY_MAX_MS);
    return sentAt + (waitMs > 0 ? POLL_DELAY_MS : 0);
  }

  #startAttempt(now: number): Attempt {
    this.#requestCount += 1;
    this.#hasAttemptedRelease = this.#isReleasing;
    const call = this.#isReleasing ? "release" : "hold";
    const waitMs = this.#isReleasing ? undefined : this.#waitMs;
    const body = this.#isReleasing ? `{"id":"${this.#spec.fields.id}"}` : this.#nextHoldBody(now, waitMs);
    const timeoutAt = now + (waitMs ?? 0) + this.#responseTimeoutMs;
    this.#current = { number: this.#requestCount, node: this.#failover.node, call, body, sentAt: now, waitMs: waitMs ?? 0, timeoutAt };
    this.#pending =
      this.#pending.length === 0 || !this.mayLongPoll ? [this.#current] : [...this.#pending, this.#current].slice(-PENDING_MAX);
    return this.#current;
  }

  /** The `wait_ms` of the next hold request. It is 0 until the node has responded, so that a hung node is detected quickly. */
  get #waitMs(): number | undefined {
    const { ttlMs, shouldWait } = this.#spec;
    if (!shouldWait && this.#token === undefined) return undefined;
    return this.#failover.isResponsive && this.mayLongPoll && !this.#isRetrying
      ? Math.floor(Math.min(ttlMs * LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS))
      : 0;
  }

  #nextHoldBody(now: number, waitMs: number | undefined): string {
    const { ttlMs } = this.#spec;
    this.#holdRequestCount += 1;
    this.#clusterExpiryAt = now + ttlMs;
    const token = this.#token === undefined ? "" : `,"token":"${this.#token}"`;
    return `${this.#bodyPrefix},"ttl_ms":${ttlMs},"send":${this.#holdRequestCount}${token}${waitMs === undefined ? "" : `,"wait_ms":${waitMs}`}}`;
  }

  /** Applies the reply to a hold request. Returns a failure message if the reply cannot be used. */
  #applyHoldReply(request: PendingAttempt, reply: Reply, now: number): string | undefined {
    if (this.#spec.fields.min_hold_ms !== undefined && this.#state.kind === "waiting" && lacksMinHold(reply)) {
      this.#end(MIN_HOLD_UNSUPPORTED, now, reply.state === "held" || this.#holdRequestCount > 1);
      return undefined;
    }
    switch (reply.state) {
      case "held":
        return this.#applyGrant(request, reply, now);
      case "waiting":
        this.isQueued = true;
        this.#recordSuccess(request);
        if (this.#isTimedOut && this.#state.kind === "waiting") this.#end(RELEASED, now);
        return undefined;
      case "lost":
        this.#end({ kind: "lost", reason: reply.reason, note: reply.note }, now, false);
        return undefined;
      case "refused":
        if (this.#state.kind !== "waiting") return "unexpected rejection while renewing a held lock";
        this.#end({ kind: "refused", reason: reply.reason, cycle: reply.cycle }, now, this.#holdRequestCount > 1);
        return undefined;
      case "failed": {
        const { reason, message } = reply;
        if (this.#state.kind !== "waiting" || request !== this.#current) return message;
        this.#end({ kind: "failed", reason, message }, now, this.#holdRequestCount > 1);
        return undefined;
      }
      case "unusable":
        return reply.failure;
      case "ended":
        return "unexpected response";
    }
  }

  #applyGrant(request: PendingAttempt, { ttlMs, grants }: Reply & { state: "held" }, now: number): string | undefined {
    // Cap the lease at the requested TTL, because `#clusterExpiryAt` relies on that bound.
    const deadline = request.sentAt + Math.min(ttlMs, this.#spec.ttlMs);
    const previous = this.#state.kind === "held" ? this.#state : undefined;
    if (previous === undefined && deadline <= now) return "the response arrived after the lease had expired";
    if (previous?.grants.some(({ token }, index) => token !== grants[index]?.token)) {
      // Different fencing tokens mean a new grant, so the original one was lost.
      this.#end({ kind: "lost", reason: "unknown", note: "" }, now);
      return undefined;
    }
    this.#token = grants[0].token;
    this.#state = { kind: "held", grants, deadline: Math.max(deadline, previous?.deadline ?? deadline) };
    this.#recordSuccess(request);
    return undefined;
  }

  #applyReleaseReply(reply: Reply): string | undefined {
    if (reply.state === "unusable") return reply.failure;
    if (reply.state !== "ended" && reply.state !== "failed") return "unexpected response";
    // Cancelling a wait is not a loss.
    const wasHeld = this.#state.kind === "released" && this.#token !== undefined;
    if (reply.state === "ended" && reply.reason !== undefined && wasHeld) {
      this.#state = { kind: "lost", reason: reply.reason, note: "" };
    }
    this.mayRemainOnCluster = reply.state === "failed";
    this.#finish();
    return undefined;
  }

  /** Records a successful response. Responses to earlier requests are stale from now on. */
  #recordSuccess(request: PendingAttempt): void {
    this.#pending = this.#pending.filter(({ number }) => number > request.number);
    this.#failover.onResponse(request.node);
    this.failure = undefined;
    this.#isRetrying = false;
    if (request !== this.#current) return;
    this.#current = undefined;
    this.#lastCompleted = request;
  }

  #recordFailure({ node, call, timeoutAt }: PendingAttempt, detail: string, priority: number, now: number): void {
    // A failure noticed this late means that the process was paused, so the node is not at fault.
    if (this.#state.kind === "held" && now >= Math.min(this.#state.deadline, timeoutAt + TIMEOUT_MAX_MS)) return;
    if (call === "hold" && priority >= (this.failure?.priority ?? CONNECTION_ERROR)) this.failure = { node, detail, priority };
  }

  /** Returns the `unreachable` state, with the message of a node's error response if there was one. */
  #unreachableState(): State {
    return { kind: "failed", reason: "unreachable", message: this.failure?.priority === ERROR_RESPONSE ? this.failure.detail : "" };
  }

  #failOver(request: PendingAttempt, now: number): void {
    this.#current = undefined;
    this.#lastCompleted = undefined;
    this.#sendAt = now + this.#failover.onFailure(request.node, now, this.#responseTimeoutMs);
  }

  #end(state: State, now: number, needsRelease = true): void {
    this.#state = state;
    this.#pending = [];
    this.#current = undefined;
    this.#lastCompleted = undefined;
    this.mayStart = true;
    this.#isReleasing = true;
    this.#isRetrying = false;
    this.#failover.resetBackoff();
    this.#sendAt = now;
    this.mayRemainOnCluster = needsRelease && this.#holdRequestCount > 0;
    if (!this.mayRemainOnCluster) this.#finish();
  }

  #finish(): void {
    this.#isFinished = true;
    this.#pending = [];
    this.#current = undefined;
  }
}

/** Returns whether the node ignored `min_hold_ms`, or rejected it as unsupported. */
function lacksMinHold(reply: Reply): boolean {
  if (reply.state === "held") return !reply.hasMinHold;
  if (reply.state === "failed" && reply.message.includes("min_hold_ms: not a known field")) return true;
  return "reason" in reply && reply.reason === "LEVEL_TOO_LOW";
}
