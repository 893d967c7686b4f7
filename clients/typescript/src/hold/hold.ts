import { LONG_AGO, NEVER } from "../common/clock.js";
import { stringField } from "../common/fields.js";
import type { Grant, LossReason } from "../common/grant.js";
import type { WorkOutcome } from "../common/work-outcome.js";
import {
  BAD_RESPONSE,
  type Failure,
  failureOfResponse,
  mergeFailures,
  NO_RESPONSE,
  type NodeFailure,
  TIMED_OUT,
} from "../connection/failure.js";
import type { RequestSpec } from "../connection/request.js";
import { PAUSE_MS, PAUSES_MAX, TRY_LOCK_MS, UNREACHABLE_MS } from "../selection/constants.js";
import { classify, type RequestKind, type Response } from "../selection/verdict.js";
import { parseReply, type Reply } from "./reply.js";

/** The parameters of a hold. */
export interface HoldSpec {
  /** The fields that are identical in all hold requests, including the id. */
  readonly fields: Readonly<Record<string, unknown>> & { readonly id: string };
  readonly ttlMs: number;
  /** Whether to queue for the locks. False for a try-lock. */
  readonly shouldWait: boolean;
  /** How long after the grant renewals stop. */
  readonly maxHoldMs?: number;
}

/** The state of a hold. All states except `waiting` and `held` are terminal. */
export type State =
  | { readonly kind: "waiting" }
  | { readonly kind: "held"; readonly deadline: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly kind: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly kind: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  | { readonly kind: "failed"; readonly reason: string; readonly message: string }
  | { readonly kind: "released" };

export type HeldState = Extract<State, { kind: "held" }>;

/** A request that the caller must send. */
export interface Attempt extends RequestSpec {
  /** The time at which the request is sent again. A later response is still accepted. */
  readonly timeoutAt: number;
  /** The TTL that a hold request specifies. */
  readonly ttlMs: number;
  /** The node that the request was sent to. The caller sets it, for error messages. */
  url: string;
}

/** The duration of a long poll, as a fraction of the TTL and as an upper bound. */
const [LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS] = [1 / 6, 10_000];
/** The response timeout on top of the long poll duration, as a fraction of the TTL and as an upper bound. */
const [TIMEOUT_TTL_FRACTION, TIMEOUT_MAX_MS] = [1 / 12, 2_500];
/** The interval between renewals, as a fraction of the lease and as an upper bound. It leaves time for an outage of half the TTL. */
const [RENEWAL_LEASE_FRACTION, RENEWAL_INTERVAL_MAX_MS] = [1 / 4, 10_000];
/** A lock that is held for less than this needs no loss poll. */
export const LOSS_POLL_DELAY_MS = 250;
/** A waiter with this many requests ahead of it, after a whole long poll, is not about to be granted. */
const QUIET_AHEAD_MIN = 2;
/** The first backoff, and the minimum interval between long polls in case a node responds early. */
const RETRY_DELAY_MS = 50;
/** Maximum number of requests in flight. */
const PENDING_MAX = 4;
/** The longest TTL that a queued hold requests. If this process never receives the grant, the locks are blocked for that long. */
const QUEUED_TTL_MAX_MS = 30_000;
/** The exit statuses of work that has returned, of work that has thrown, and of work that has lost its lock. */
const [SUCCESS_STATUS, FAILED_STATUS, LOST_STATUS] = [0, 1, 76];
const WAITING: State = { kind: "waiting" };
const RELEASED: State = { kind: "released" };
const UNREACHABLE: State = { kind: "failed", reason: "unreachable", message: "" };
const WAIT_CANCELLED: State = { kind: "failed", reason: "WAIT_CANCELLED", message: "the wait was cancelled" };
/** The losses that mean, for a waiting hold, that someone has ended it on purpose. */
const CANCEL_REASONS: readonly LossReason[] = ["released", "cancelled", "lease_closed"];
/** It is conditional, because a node rejects an unknown field with the same reason as an invalid one. */
const PRIORITY_HINT = 'if "priority" is not a known field, upgrade the nodes: version 0.7.0 has no priorities';

/**
 * The state machine of one hold, from its first request until its release is confirmed. It does no I/O and reads no clock: the caller
 * passes in responses and the current time in milliseconds. `tests/vectors/README.md` specifies the rules, which all clients share.
 */
export class Hold {
  readonly #spec: HoldSpec;
  /** The JSON encoding of the constant fields, without the closing brace. */
  readonly #bodyPrefix: string;
  readonly #responseTimeoutMs: number;
  #state = WAITING;
  #pending: Attempt[] = [];
  /** The most recent request, until it completes or times out. */
  #current: Attempt | undefined;
  #sendAt: number;
  /** The most recent request, if it succeeded. The next request is scheduled relative to it. */
  #lastCompleted: Attempt | undefined;
  /** The request to which a node responds once the locks are lost. It is not in `#pending`, and never times out. */
  #lossPoll: Attempt | undefined;
  /** When to open a loss poll. Never until the next successful renewal. */
  #lossPollAt = NEVER;
  /** The number of requests ahead in the queue, from the last `waiting` response. */
  #aheadCount = 0;
  #holdRequestCount = 0;
  #token: bigint | undefined;
  /** The time by which the hold has expired on the cluster, even if the last request was granted. */
  #clusterExpiryAt: number;
  #maxHoldEndsAt = NEVER;
  #isReleasing = false;
  /** Whether a release has been sent. At least one is sent even after the TTL, because log time stops while the cluster is unavailable. */
  #hasAttemptedRelease = false;
  #isFinished = false;
  /** When the first request was sent, or the last pause ended. */
  #startedAt = NEVER;
  /** When the wait ended, which is at once for a try-lock. */
  #waitDeadline: number;
  /** Whether the address responded to the last request. Only a responsive node is sent long polls. */
  #isResponsive = false;
  #failureCount = 0;
  /** The time of the first failure since the last response. */
  #failingSince = NEVER;
  /** Whether a connection has failed its liveness check since the last response. A new connection to the same address may work. */
  #wasSilent = false;
  /** The pauses since the last response. */
  #pauseCount = 0;
  /** Whether the wait ended during a pause, with no response since. The locks may have been granted meanwhile. */
  #isStateStale = false;
  /** Whether the locks were granted for `QUEUED_TTL_MAX_MS`. The hold waits until a request has extended them to the full TTL. */
  #isConfirming = false;
  /** Sent with the release. */
  #exitStatus: number | undefined;
  /** Whether a callback is using the locks. The release after a loss does not wait for its end, and must report a failure. */
  #isWorkRunning = false;
  /** Whether another thread owns the hold, and sends its release. */
  #isStandIn = false;
  /** How many `held` responses have been applied. */
  confirmationCount = 0;
  /** Whether the hold was lost by the local clock, not by a response. */
  hasMissedDeadline = false;
  /** When the application's release takes effect, if it was deferred. */
  releaseAt = NEVER;
  /** Whether the maximum hold has passed, and the work may still be running. No request is sent until {@link release}. */
  isLapsing = false;
  addressCount = 1;
  /** Until the hold is queued, its requests are postponed to this time. */
  notBefore = LONG_AGO;
  /** Whether a node has responded with `waiting`. */
  isQueued = false;
  /** Whether the hold may still exist on the cluster although it has ended locally. */
  mayRemainOnCluster = false;
  /** Whether the first request may be sent. Starting too many holds concurrently would cause timeouts. */
  mayStart = true;
  /** Whether requests may use long polling. Over plain HTTP, each long poll occupies a connection. */
  mayLongPoll = true;
  /** The most informative failure since the last successful response. */
  failure: NodeFailure | undefined;

  constructor(spec: HoldSpec, now: number) {
    this.#spec = spec;
    this.#bodyPrefix = JSON.stringify(spec.fields).slice(0, -1);
    this.#responseTimeoutMs = Math.min(spec.ttlMs * TIMEOUT_TTL_FRACTION, TIMEOUT_MAX_MS);
    this.#waitDeadline = spec.shouldWait ? NEVER : now;
    this.#sendAt = now;
    this.#clusterExpiryAt = now;
  }

  get state(): State {
    return this.#state;
  }

  get spec(): HoldSpec {
    return this.#spec;
  }

  /** The JSON encoding of the spec's fields. */
  get fieldsJson(): string {
    return `${this.#bodyPrefix}}`;
  }

  /** The time after which the locks must not be renewed. */
  get renewUntil(): number {
    return Math.min(this.#maxHoldEndsAt, this.releaseAt);
  }

  get shouldWait(): boolean {
    return this.#spec.shouldWait;
  }

  /** Whether a request has failed since the last response. */
  get isFailing(): boolean {
    return this.#failingSince !== NEVER;
  }

  /** Whether the state is terminal and no release remains to be sent or confirmed. */
  get isFinished(): boolean {
    return this.#isFinished;
  }

  /** The time at which {@link next} must be called, unless a response arrives earlier. */
  get wakeAt(): number {
    if (this.#isFinished) return NEVER;
    const soonest = this.#current?.timeoutAt ?? this.#dueAt;
    if (this.#state.kind === "held") return Math.min(soonest, this.#state.deadline, this.#lossPollDueAt);
    return this.#state.kind === "waiting" ? Math.min(soonest, this.#unreachableAt) : soonest;
  }

  /** Returns the current request if it has timed out. The following call to {@link next} retries it. */
  overdueRequest(now: number): Attempt | undefined {
    return this.#current && now >= this.#current.timeoutAt ? this.#current : undefined;
  }

  /** Records that the next request goes to an address other than the one that responded last. */
  onAddressChange(): void {
    if (!this.#current) this.#isResponsive = false;
  }

  /** Returns the next request to send. Call it repeatedly until it returns `undefined`. */
  next(now: number): Attempt | undefined {
    if (this.#current && now >= this.#current.timeoutAt) {
      this.#recordFailure(this.#current, TIMED_OUT, now);
      this.#retry(now);
    }
    this.checkDeadlines(now);
    if (this.#isFinished) return undefined;
    if (!this.#current && now >= this.#dueAt) return this.#startAttempt(now);
    return now >= this.#lossPollDueAt ? this.#startLossPoll(now) : undefined;
  }

  /** Applies the state transitions that are due at `now`. */
  checkDeadlines(now: number): void {
    if (this.#state.kind === "held") {
      if (now < this.#state.deadline) return;
      this.hasMissedDeadline = true;
      this.isLapsing = this.#state.deadline === this.#maxHoldEndsAt;
      this.#end({ kind: "lost", reason: this.isLapsing ? "max_hold" : "expired", note: "" }, now);
    } else if (this.#state.kind === "waiting") {
      if (now >= this.#waitDeadline && this.#isAwaitingGrant && !this.isFailing && !this.#isStateStale) this.#end(RELEASED, now);
      else if (now >= this.#unreachableAt) this.#end(UNREACHABLE, now);
    } else if (now >= this.#clusterExpiryAt && (this.#hasAttemptedRelease || this.isLapsing) && !this.#current) {
      this.#finish();
    }
  }

  /** Starts a new hold as a copy of one that another thread has acquired. The copy only renews: it never sends a release. */
  standIn(tokens: readonly bigint[], deadline: number): void {
    // A renewal compares only the tokens.
    const grants = tokens.map((token) => ({ name: "", mode: "exclusive", token })) as [Grant, ...Grant[]];
    this.#isStandIn = true;
    this.#token = grants[0].token;
    this.#state = { kind: "held", grants, deadline };
  }

  /** Applies the deadline and the latest failure of this hold's stand-in. Must precede {@link checkDeadlines}, whose verdict is final. */
  onStandbyRenewal(deadline: number, failure: NodeFailure | undefined, now: number): void {
    if (this.#state.kind !== "held") return;
    this.#state = { ...this.#state, deadline: Math.min(Math.max(deadline, this.#state.deadline), this.#maxHoldEndsAt) };
    // The stand-in may have sent a request just now, so the release must be retried for a whole TTL.
    this.#clusterExpiryAt = now + this.#spec.ttlMs;
    this.failure = failure ?? this.failure;
  }

  /** Applies a loss that a node has reported to this hold's stand-in. It is the true cause even if the deadline has passed since. */
  onStandbyLoss(reason: LossReason, note: string, now: number): void {
    if (this.#state.kind === "held") this.#end({ kind: "lost", reason, note }, now);
  }

  startWork(): void {
    this.#isWorkRunning = true;
  }

  /** Records the ending of the work for the release, unless the work has released the locks itself. */
  endWork(outcome: WorkOutcome, now: number): void {
    this.checkDeadlines(now);
    this.#isWorkRunning = false;
    if (this.isLapsing) this.#exitStatus = LOST_STATUS;
    else if (outcome !== "unknown" && this.#state.kind === "held") this.#exitStatus = outcome === "failed" ? FAILED_STATUS : SUCCESS_STATUS;
  }

  /** Releases the locks, or cancels the wait for them. */
  release(now: number): void {
    this.checkDeadlines(now);
    this.isLapsing = false;
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end(RELEASED, now);
  }

  /**
   * Handles the wait timeout. It only limits queueing, so a first attempt continues. If no node responds, the hold fails as unreachable.
   */
  timeOut(now: number): void {
    this.#waitDeadline = Math.min(this.#waitDeadline, now);
    // The application's timer fires after the one that revealed the pause.
    if (this.#pauseCount > 0 && now <= this.#startedAt + PAUSE_MS) this.#refresh(now);
    this.checkDeadlines(now);
  }

  /** Handles a pause of this process, which is no evidence about the nodes. */
  onPause(now: number): void {
    if (this.#state.kind !== "waiting" || this.#holdRequestCount === 0 || this.#pauseCount >= PAUSES_MAX) return;
    this.#pauseCount += 1;
    this.#startedAt = now;
    this.#failureCount = 0;
    this.#failingSince = NEVER;
    // A connection attempt from before the pause may be about to time out.
    this.#wasSilent = true;
    if (now >= this.#waitDeadline) this.#refresh(now);
    else if (this.overdueRequest(now)) this.#sendAgainAt(now);
  }

  /** Releases the locks and reports them as lost, because the application can no longer use them. */
  abandon(now: number, note: string, reason: LossReason = "released"): void {
    this.checkDeadlines(now);
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end({ kind: "lost", reason, note }, now);
  }

  /** Returns whether a response to this request would still be applied. */
  isPending(request: Attempt): boolean {
    return request === this.#lossPoll || this.#pending.includes(request);
  }

  /**
   * Leaves it to the next successful renewal to open another loss poll. When a node fails, its holders therefore reconnect one after
   * another, the most urgent first.
   */
  endLossPoll(): void {
    this.#lossPoll = undefined;
    this.#lossPollAt = NEVER;
  }

  onResponse(request: Attempt, response: Response, now: number): void {
    this.checkDeadlines(now);
    if (!this.isPending(request)) return;
    const reply = response.status === 200 ? parseReply(response.body) : undefined;
    if (request === this.#lossPoll) {
      this.endLossPoll();
      if (reply?.state === "lost") this.#applyHoldReply(request, reply, now);
      return;
    }
    if (reply === undefined) {
      this.#applyError(request, response, now);
      return;
    }
    const message = request.call === "release" ? this.#applyReleaseReply(reply) : this.#applyHoldReply(request, reply, now);
    if (message !== undefined) this.onFailure(request, { message, severity: BAD_RESPONSE }, now);
  }

  /** Handles a dropped connection by retrying, without counting a failure. */
  onInterruption(request: Attempt, now: number): void {
    if (request === this.#lossPoll) this.endLossPoll();
    this.#pending = this.#pending.filter((other) => other !== request);
    if (request !== this.#current) return;
    // The delay avoids a busy loop if a proxy drops every long poll at once.
    this.#sendAgainAt(request.waitMs > 0 ? Math.max(now, request.sentAt + RETRY_DELAY_MS) : now);
  }

  /** Handles a request that ended without a usable response. */
  onFailure(request: Attempt, failure: Failure, now: number): void {
    if (request === this.#lossPoll) this.endLossPoll();
    if (!this.isPending(request)) return;
    this.#pending = this.#pending.filter((other) => other !== request);
    this.#recordFailure(request, failure, now);
    this.#wasSilent ||= failure.severity === NO_RESPONSE;
    if (request === this.#current) this.#retry(now);
  }

  #refresh(now: number): void {
    if (this.#state.kind !== "waiting") return;
    this.#isStateStale = true;
    this.#sendAgainAt(now);
  }

  get #isAwaitingGrant(): boolean {
    return this.#state.kind === "waiting" && this.isQueued && !this.#isConfirming;
  }

  get #kind(): RequestKind {
    if (this.#state.kind === "held") return "renewal";
    return this.#state.kind === "waiting" && !this.isQueued ? "new" : "ongoing";
  }

  /** The time at which a waiting hold fails. Its deadline only limits queueing, so it lasts at least as long as a try-lock. */
  get #unreachableAt(): number {
    if (!this.isFailing) return NEVER;
    if (this.#isConfirming) return this.#failingSince + UNREACHABLE_MS;
    const haveAllFailed = this.#failureCount >= this.addressCount && this.#pending.length === 0 && !this.#wasSilent;
    // The second term is later only if the event loop was blocked, so that the first failure was noticed late.
    const tryLockEndsAt = Math.max(this.#startedAt + TRY_LOCK_MS, this.#failingSince + TRY_LOCK_MS - TIMEOUT_MAX_MS);
    const endsWithWait = (this.isQueued && !this.#isStateStale) || (haveAllFailed && this.shouldWait);
    return Math.min(endsWithWait ? this.#waitDeadline : Math.max(this.#waitDeadline, tryLockEndsAt), this.#failingSince + UNREACHABLE_MS);
  }

  /** The time at which the next request is due. */
  get #dueAt(): number {
    if (this.#lastCompleted === undefined) {
      if (!this.mayStart || this.isLapsing) return NEVER;
      if (this.#kind !== "new") return this.#sendAt;
      return Math.max(this.#sendAt, this.#holdRequestCount === 0 ? Math.min(this.notBefore, this.#waitDeadline) : this.notBefore);
    }
    const { sentAt, waitMs } = this.#lastCompleted;
    const { ttlMs } = this.#spec;
    if (this.#isConfirming) return sentAt;
    if (this.#state.kind === "held") {
      // The maximum hold cuts only the local deadline. Renewals would otherwise become ever more frequent towards it.
      const leaseMs = this.#state.deadline === this.#maxHoldEndsAt ? ttlMs : this.#state.deadline - sentAt;
      return sentAt + Math.floor(Math.min(leaseMs * RENEWAL_LEASE_FRACTION, RENEWAL_INTERVAL_MAX_MS));
    }
    if (!this.mayLongPoll) return sentAt + Math.min(ttlMs * LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS);
    return sentAt + (waitMs > 0 ? RETRY_DELAY_MS : 0);
  }

  get #lossPollDueAt(): number {
    return this.mayLongPoll ? this.#lossPollAt : NEVER;
  }

  #startLossPoll(now: number): Attempt {
    const body = `{"id":"${this.#spec.fields.id}","token":"${this.#token}"}`;
    const call = "await-loss";
    this.#lossPoll = { call, body, kind: "renewal", waitMs: NEVER, isQuiet: true, sentAt: now, timeoutAt: NEVER, ttlMs: 0, url: "" };
    this.#lossPollAt = NEVER;
    return this.#lossPoll;
  }

  #startAttempt(now: number): Attempt {
    this.#startedAt = Math.min(this.#startedAt, now);
    this.#hasAttemptedRelease = this.#isReleasing;
    const call = this.#isReleasing ? "release" : "hold";
    const waitMs = this.#isReleasing ? undefined : this.#waitMs;
    const ttlMs = this.#isAwaitingGrant ? Math.min(this.#spec.ttlMs, QUEUED_TTL_MAX_MS) : this.#spec.ttlMs;
    const body = this.#isReleasing ? this.#releaseBody : this.#nextHoldBody(now, ttlMs, waitMs);
    const timeoutAt = now + (waitMs ?? 0) + this.#responseTimeoutMs;
    const isQuiet = Boolean(waitMs && this.#lastCompleted?.waitMs) && this.#aheadCount >= QUIET_AHEAD_MIN;
    this.#current = { call, body, kind: this.#kind, waitMs: waitMs ?? 0, isQuiet, sentAt: now, timeoutAt, ttlMs, url: "" };
    this.#pending =
      this.#pending.length === 0 || !this.mayLongPoll ? [this.#current] : [...this.#pending, this.#current].slice(-PENDING_MAX);
    return this.#current;
  }

  get #releaseBody(): string {
    const status = this.#exitStatus === undefined ? "" : `,"exit_status":${this.#exitStatus}`;
    return `{"id":"${this.#spec.fields.id}"${status}}`;
  }

  /** The `wait_ms` of the next hold request. It is 0 until the node has responded, so that a hung node is detected quickly. */
  get #waitMs(): number | undefined {
    const { ttlMs, shouldWait } = this.#spec;
    if (!shouldWait || this.#token !== undefined) return undefined;
    return this.#isResponsive && this.mayLongPoll && !this.#isStateStale && !this.#isConfirming
      ? Math.floor(Math.min(ttlMs * LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS))
      : 0;
  }

  #nextHoldBody(now: number, ttlMs: number, waitMs: number | undefined): string {
    this.#holdRequestCount += 1;
    this.#clusterExpiryAt = now + this.#spec.ttlMs;
    const token = this.#token === undefined ? "" : `,"token":"${this.#token}"`;
    return `${this.#bodyPrefix},"ttl_ms":${ttlMs},"send":${this.#holdRequestCount}${token}${waitMs === undefined ? "" : `,"wait_ms":${waitMs}`}}`;
  }

  #applyError(request: Attempt, response: Response, now: number): void {
    if (request !== this.#current || classify(response, this.#kind).verdict !== "final") {
      this.onFailure(request, failureOfResponse(response), now);
    } else if (this.#isReleasing) {
      this.#finish();
    } else {
      const [reason, message] = [stringField(response.body, "reason"), stringField(response.body, "message")];
      const hint = this.#spec.fields.priority && reason === "INVALID_FIELD" ? `; ${PRIORITY_HINT}` : "";
      this.#end({ kind: "failed", reason, message: (message || reason) + hint }, now, this.#holdRequestCount > 1);
    }
  }

  /** Applies the reply to a hold request. Returns a failure message if the reply cannot be used. */
  #applyHoldReply(request: Attempt, reply: Reply, now: number): string | undefined {
    switch (reply.state) {
      case "held":
        return this.#applyGrant(request, reply, now);
      case "waiting":
        this.isQueued = true;
        this.#aheadCount = reply.aheadCount;
        this.#isConfirming = false;
        this.#recordSuccess(request);
        return undefined;
      case "lost":
        if (this.#state.kind === "waiting" && CANCEL_REASONS.includes(reply.reason)) this.#end(WAIT_CANCELLED, now, false);
        else this.#end({ kind: "lost", reason: reply.reason, note: reply.note }, now, false);
        return undefined;
      case "refused":
        if (this.#state.kind !== "waiting") return "unexpected rejection while renewing a held lock";
        this.#end({ kind: "refused", reason: reply.reason, cycle: reply.cycle }, now, this.#holdRequestCount > 1);
        return undefined;
      case "ended":
        return "unexpected response";
    }
  }

  #applyGrant(request: Attempt, { ttlMs, grants }: Reply & { state: "held" }, now: number): string | undefined {
    // Cap the lease at the requested TTL, because `#clusterExpiryAt` relies on that bound.
    const deadline = request.sentAt + Math.min(ttlMs, this.#spec.ttlMs);
    const previous = this.#state.kind === "held" ? this.#state : undefined;
    if (previous === undefined && deadline <= now) return "the response arrived after the lease had expired";
    if (previous?.grants.some(({ token }, index) => token !== grants[index]?.token)) {
      // Different fencing tokens mean a new grant, so the original one was lost.
      this.#end({ kind: "lost", reason: "unknown", note: "" }, now);
      return undefined;
    }
    this.#isConfirming = previous === undefined && request.ttlMs < this.#spec.ttlMs;
    if (this.#isConfirming) {
      this.#recordSuccess(request);
      return undefined;
    }
    this.#token = grants[0].token;
    this.confirmationCount += 1;
    if (previous === undefined) {
      this.#maxHoldEndsAt = now + (this.#spec.maxHoldMs ?? NEVER);
      this.#lossPollAt = now + LOSS_POLL_DELAY_MS;
    } else if (this.#lossPoll === undefined) {
      this.#lossPollAt = Math.min(this.#lossPollAt, now);
    }
    this.#state = { kind: "held", grants, deadline: Math.min(Math.max(deadline, previous?.deadline ?? deadline), this.#maxHoldEndsAt) };
    this.#recordSuccess(request);
    return undefined;
  }

  #applyReleaseReply(reply: Reply): string | undefined {
    if (reply.state !== "ended") return "unexpected response";
    // Cancelling a wait is not a loss.
    const wasHeld = this.#state.kind === "released" && this.#token !== undefined;
    if (reply.reason !== undefined && wasHeld) this.#state = { kind: "lost", reason: reply.reason, note: "" };
    this.mayRemainOnCluster = false;
    this.#finish();
    return undefined;
  }

  /** Records a successful response. Responses to earlier requests are stale from now on. */
  #recordSuccess(request: Attempt): void {
    this.#pending = this.#pending.slice(this.#pending.indexOf(request) + 1);
    this.#isResponsive = true;
    this.#wasSilent = false;
    this.#failureCount = 0;
    this.#failingSince = NEVER;
    this.failure = undefined;
    if (request.sentAt >= this.#startedAt) {
      this.#pauseCount = 0;
      this.#isStateStale = false;
    }
    if (request !== this.#current) return;
    this.#current = undefined;
    this.#lastCompleted = request;
  }

  #recordFailure({ url, call, timeoutAt }: Attempt, failure: Failure, now: number): void {
    // A failure noticed this late means that the process was paused, so the node is not at fault.
    if (this.#state.kind === "held" && now >= Math.min(this.#state.deadline, timeoutAt + TIMEOUT_MAX_MS)) return;
    if (call === "hold") this.failure = mergeFailures(this.failure, url, failure);
  }

  /** Schedules the request after a failed one. After as many failures as there are addresses, it backs off exponentially. */
  #retry(now: number): void {
    this.#failingSince = Math.min(this.#failingSince, now);
    this.#failureCount += 1;
    // The poll's node may be the one that has failed.
    this.endLossPoll();
    const rounds = this.#failureCount / this.addressCount;
    const longestMs = this.#state.kind === "held" ? this.#responseTimeoutMs / 2 : this.#responseTimeoutMs;
    this.#sendAgainAt(now + (Number.isInteger(rounds) ? Math.min(RETRY_DELAY_MS * 2 ** (rounds - 1), longestMs) : 0));
  }

  #sendAgainAt(time: number): void {
    this.#current = undefined;
    this.#lastCompleted = undefined;
    this.#isResponsive = false;
    this.#sendAt = time;
  }

  #end(state: State, now: number, needsRelease = true): void {
    // A page that closes stops its work with the reason `released`, which is no failure.
    if (this.#isWorkRunning && state.kind === "lost" && state.reason !== "released") this.#exitStatus = LOST_STATUS;
    this.#state = state;
    this.#pending = [];
    this.endLossPoll();
    this.#sendAgainAt(now);
    this.mayStart = true;
    this.#isReleasing = true;
    this.#failureCount = 0;
    this.mayRemainOnCluster = needsRelease && this.#holdRequestCount > 0 && !this.#isStandIn;
    if (!this.mayRemainOnCluster) this.#finish();
  }

  #finish(): void {
    this.#isFinished = true;
    this.#pending = [];
    this.#current = undefined;
  }
}
