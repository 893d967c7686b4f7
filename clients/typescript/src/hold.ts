import { Failover } from "./failover.js";
import { type Grant, type LossReason, parseReply, type RawResponse, type Reply } from "./reply.js";

/** What is asked for. */
export interface HoldSpec {
  /** The fields of every hold request that never change, with the id. */
  readonly fields: Readonly<Record<string, unknown>> & { readonly id: string };
  readonly ttlMs: number;
  /** Whether it stands in line, or only tries. */
  readonly shouldWait: boolean;
}

/** How it stands. All but the first two are final. */
export type State =
  | { readonly kind: "waiting" }
  | { readonly kind: "held"; readonly deadline: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly kind: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly kind: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  | { readonly kind: "failed"; readonly reason: string; readonly message: string }
  | { readonly kind: "released" };

/** A request to send now. */
export interface Attempt {
  readonly number: number;
  readonly node: number;
  readonly call: "hold" | "release";
  /** JSON. */
  readonly body: string;
  /** How long the node may keep the answer back. */
  readonly waitMs: number;
}

interface PendingAttempt extends Attempt {
  readonly sentAt: number;
  /** From then on another node is asked, too. */
  readonly timeoutAt: number;
}

/** How long a node may keep an answer back, as a part of the ttl and at most. */
const [LONG_POLL_TTL_FRACTION, LONG_POLL_MAX_MS] = [1 / 6, 10_000];
/** How long the answer may take beyond that. */
const [TIMEOUT_TTL_FRACTION, TIMEOUT_MAX_MS] = [1 / 12, 2_500];
/** A lock that is held for less costs no renewal. */
const RENEWAL_DELAY_MAX_MS = 1_000;
/** Between two requests that a node could have kept back, and did not. */
const POLL_DELAY_MS = 50;
/** Who has no locks yet is told after this time that no node answers. A try is not to take longer than another answer. */
export const [UNREACHABLE_MS, TRY_LOCK_UNREACHABLE_MS] = [10_000, TIMEOUT_MAX_MS];
/** How much a failure says of the cluster: that nothing came back, that a node is silent, what a node said. */
const [CONNECTION_ERROR, NO_RESPONSE, ERROR_RESPONSE] = [0, 1, 2];
/** Requests without an answer, which may still come. */
const PENDING_MAX = 4;
const WAITING: State = { kind: "waiting" };
const RELEASED: State = { kind: "released" };

/**
 * One hold, from the first request to the answer to its release. It has no sockets, timers and clocks: it is told what
 * came back and what time it is, in milliseconds. `tests/vectors/README.md` has the rules, which all clients share.
 */
export class Hold {
  readonly #spec: HoldSpec;
  /** The JSON of the unchanging fields, without its closing brace. */
  readonly #bodyPrefix: string;
  readonly #failover: Failover;
  readonly #responseTimeoutMs: number;
  #unreachableMs: number;
  #state = WAITING;
  #pending: PendingAttempt[] = [];
  /** The newest request, until it is answered or late. */
  #current: PendingAttempt | undefined;
  #sendAt: number;
  /** The last request, if it was answered. The next one follows from that. */
  #lastCompleted: PendingAttempt | undefined;
  #requestCount = 0;
  #holdRequestCount = 0;
  #token: bigint | undefined;
  /** After that the cluster has ended the hold, whatever it granted. */
  #clusterExpiryAt: number;
  #isReleasing = false;
  /** One request is sent for it in any case: the cluster may have stood still, and with it the time of the locks. */
  #hasAttemptedRelease = false;
  #isFinished = false;
  /** Whether the wait limit passed before the first response. The hold then behaves like a try-lock. */
  #isTimedOut = false;
  /** Whether a request has been repeated after an interruption, and no response has arrived since. */
  #isRetrying = false;
  /** Whether a node has responded with `waiting`. */
  isQueued = false;
  /** Whether the cluster may still know the hold, although it has ended here. */
  mayRemainOnCluster = false;
  /** Whether the first request may be sent. Too many at once would be late. */
  mayStart = true;
  /** Whether a node may keep an answer back until there is news. It costs a connection. */
  mayLongPoll = true;
  /** Of what was wrong since a node last helped, what says most, in words. */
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

  /** The node that answered last, or is asked next. */
  get node(): number {
    return this.#failover.node;
  }

  /** Whether there is nothing left to do: the state is final, and the cluster knows. */
  get isFinished(): boolean {
    return this.#isFinished;
  }

  /** When {@link next} has something to do, if nothing comes back before. */
  get wakeAt(): number {
    if (this.#isFinished) return Number.POSITIVE_INFINITY;
    const soonest = this.#current?.timeoutAt ?? this.#dueAt;
    if (this.#state.kind === "held") return Math.min(soonest, this.#state.deadline);
    return this.#state.kind === "waiting" ? Math.min(soonest, this.#failover.failingSince + this.#unreachableMs) : soonest;
  }

  /** Returns the number of the request that {@link next} will find to be late. */
  overdueRequest(now: number): number | undefined {
    return this.#current && now >= this.#current.timeoutAt ? this.#current.number : undefined;
  }

  /** Sends the next request to this node, unless a request is pending or a failover is in progress. */
  moveTo(node: number): void {
    if (!this.#current && !this.isFailing) this.#failover.moveTo(node);
  }

  /** Returns what to send now. Ask until there is nothing more. */
  next(now: number): Attempt | undefined {
    if (this.#current && now >= this.#current.timeoutAt) {
      this.#recordFailure(this.#current, "request timed out", NO_RESPONSE, now);
      this.#failOver(this.#current, now);
    }
    this.checkDeadlines(now);
    return this.#isFinished || this.#current || now < this.#dueAt ? undefined : this.#startAttempt(now);
  }

  /** Sees what the time has ended. */
  checkDeadlines(now: number): void {
    if (this.#state.kind === "held") {
      if (now >= this.#state.deadline) this.#end({ kind: "lost", reason: "expired", note: "" }, now);
    } else if (this.#state.kind === "waiting") {
      if (now >= this.#failover.failingSince + this.#unreachableMs) this.#end(this.#unreachableState(), now);
    } else if (now >= this.#clusterExpiryAt && this.#hasAttemptedRelease && !this.#current) {
      this.#finish();
    }
  }

  /** The user gives the locks back, or no longer waits for them. */
  release(now: number): void {
    this.checkDeadlines(now);
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end(RELEASED, now);
  }

  /** The wait limit has passed. It applies to queueing, so a first attempt continues. If no node responds, that is the reported reason. */
  timeOut(now: number): void {
    this.#isTimedOut = true;
    if (!this.isQueued) this.#unreachableMs = TRY_LOCK_UNREACHABLE_MS;
    this.checkDeadlines(now);
    if (this.#state.kind !== "waiting" || !(this.isQueued || this.#failover.haveAllNodesFailed)) return;
    this.#end(this.#failover.isResponsive ? RELEASED : this.#unreachableState(), now);
  }

  /** The user can no longer use the locks. */
  abandon(now: number, note: string): void {
    this.checkDeadlines(now);
    if (this.#state.kind === "held" || this.#state.kind === "waiting") this.#end({ kind: "lost", reason: "released", note }, now);
  }

  /** Whether an answer to this request would still count. */
  isPending(number: number): boolean {
    return this.#findPending(number) !== undefined;
  }

  /** Applies a response. Returns false if a working node would not have sent it. */
  onResponse(number: number, response: RawResponse, now: number): boolean {
    this.checkDeadlines(now);
    const request = this.#findPending(number);
    if (request === undefined) return true;
    const reply = parseReply(response);
    const failure = request.call === "release" ? this.#applyReleaseReply(reply) : this.#applyHoldReply(request, reply, now);
    if (failure !== undefined) this.onFailure(number, failure, now, ERROR_RESPONSE);
    return reply.state !== "unusable";
  }

  /** A connection that had worked has closed. The request is repeated at once; only a second interruption in a row is a failure. */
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

  /** A request got no answer that helps, and will get none. */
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

  /** When the next request is to be sent. */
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

  /** The `wait_ms` of the next hold request. It is 0 while the node is not known to respond, so that a hung one shows at once. */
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

  /** Does what a node says of the hold, or returns what is wrong with it. */
  #applyHoldReply(request: PendingAttempt, reply: Reply, now: number): string | undefined {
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
    // Never longer than asked for: a release counts on that.
    const deadline = request.sentAt + Math.min(ttlMs, this.#spec.ttlMs);
    const previous = this.#state.kind === "held" ? this.#state : undefined;
    if (previous === undefined && deadline <= now) return "the response arrived after the lease had expired";
    if (previous?.grants.some(({ token }, index) => token !== grants[index]?.token)) {
      // They were taken anew, so they are other locks.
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
    // Who gave up a wait has lost nothing.
    const wasHeld = this.#state.kind === "released" && this.#token !== undefined;
    if (reply.state === "ended" && reply.reason !== undefined && wasHeld) {
      this.#state = { kind: "lost", reason: reply.reason, note: "" };
    }
    this.mayRemainOnCluster = reply.state === "failed";
    this.#finish();
    return undefined;
  }

  /** A node has answered, so what others say to earlier requests is no news. */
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
    // A holder that notices a failure this late was paused, so the node is not at fault.
    if (this.#state.kind === "held" && now >= Math.min(this.#state.deadline, timeoutAt + TIMEOUT_MAX_MS)) return;
    if (call === "hold" && priority >= (this.failure?.priority ?? CONNECTION_ERROR)) this.failure = { node, detail, priority };
  }

  /** Its message is what a node said, if one did. */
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
