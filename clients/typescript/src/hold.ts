import { type Answer, type Grant, type LossReason, type Reply, read } from "./reply.js";
import { Route } from "./route.js";

/** What is asked for. */
export interface Wish {
  /** The fields of every hold request that never change, with the id. */
  readonly fields: Readonly<Record<string, unknown>> & { readonly id: string };
  readonly ttlMs: number;
  /** Whether it stands in line, or only tries. */
  readonly waits: boolean;
}

/** How it stands. All but the first two are final. */
export type State =
  | { readonly is: "waiting" }
  | { readonly is: "held"; readonly until: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly is: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly is: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  | { readonly is: "failed"; readonly reason: string; readonly message: string }
  | { readonly is: "released" };

/** A request to send now. */
export interface Send {
  readonly number: number;
  readonly node: number;
  readonly call: "hold" | "release";
  /** JSON. */
  readonly body: string;
  /** How long the node may keep the answer back. */
  readonly waitMs: number;
}

interface Open extends Send {
  readonly sentAt: number;
  /** From then on another node is asked, too. */
  readonly lateAt: number;
}

/** How long a node may keep an answer back, as a part of the ttl and at most. */
const [POLL, POLL_MAX_MS] = [1 / 6, 10_000];
/** How long the answer may take beyond that. */
const [PATIENCE, PATIENCE_MAX_MS] = [1 / 12, 2_500];
/** A lock that is held for less costs no renewal. */
const RENEWAL_PAUSE_MAX_MS = 1_000;
/** Between two requests that a node could have kept back, and did not. */
const POLL_PAUSE_MS = 50;
/** Who has no locks yet is told after this time that no node answers. A try is not to take longer than another answer. */
export const [UNREACHABLE_MS, UNREACHABLE_TRY_MS] = [10_000, PATIENCE_MAX_MS];
/** How much a failure says of the cluster: that nothing came back, that a node is silent, what a node said. */
const [CUT, SILENT, TOLD] = [0, 1, 2];
/** Requests without an answer, which may still come. */
const OPEN_MAX = 4;
const WAITING: State = { is: "waiting" };
const RELEASED: State = { is: "released" };

/**
 * One hold, from the first request to the answer to its release. It has no sockets, timers and clocks: it is told what
 * came back and what time it is, in milliseconds. `tests/vectors/README.md` has the rules, which all clients share.
 */
export class Hold {
  readonly #wish: Wish;
  /** The JSON of the unchanging fields, without its closing brace. */
  readonly #bodyStart: string;
  readonly #route: Route;
  readonly #patienceMs: number;
  #unreachableMs: number;
  #state = WAITING;
  #open: Open[] = [];
  /** The newest request, until it is answered or late. */
  #awaited: Open | undefined;
  #sendAt: number;
  /** The last request, if it was answered. The next one follows from that. */
  #last: Open | undefined;
  #requests = 0;
  #holds = 0;
  #token: bigint | undefined;
  /** After that the cluster has ended the hold, whatever it granted. */
  #overAt: number;
  #isReleasing = false;
  /** One request is sent for it in any case: the cluster may have stood still, and with it the time of the locks. */
  #isReleaseTried = false;
  #isOver = false;
  /** Whether the wait limit passed before the first response. The hold then behaves like a try-lock. */
  #isTimedOut = false;
  /** Whether a request has been repeated after an interruption, and no response has arrived since. */
  #isRepeating = false;
  /** Whether a node has responded with `waiting`. */
  isQueued = false;
  /** Whether the cluster may still know the hold, although it has ended here. */
  mayRemain = false;
  /** Whether the first request may be sent. Too many at once would be late. */
  mayBegin = true;
  /** Whether a node may keep an answer back until there is news. It costs a connection. */
  mayLinger = true;
  /** Of what was wrong since a node last helped, what says most, in words. */
  problem: { readonly node: number; readonly why: string; readonly weight: number } | undefined;

  constructor(wish: Wish, nodes: number, now: number) {
    this.#wish = wish;
    this.#bodyStart = JSON.stringify(wish.fields).slice(0, -1);
    this.#route = new Route(nodes);
    this.#patienceMs = Math.min(wish.ttlMs * PATIENCE, PATIENCE_MAX_MS);
    this.#unreachableMs = wish.waits ? UNREACHABLE_MS : UNREACHABLE_TRY_MS;
    this.#sendAt = now;
    this.#overAt = now;
  }

  get state(): State {
    return this.#state;
  }

  get waits(): boolean {
    return this.#wish.waits;
  }

  get hasBegun(): boolean {
    return this.#requests > 0;
  }

  /** Whether a request has failed since the last response. */
  get isFailing(): boolean {
    return this.#route.failingSince < Number.POSITIVE_INFINITY;
  }

  /** The node that answered last, or is asked next. */
  get node(): number {
    return this.#route.node;
  }

  /** Whether there is nothing left to do: the state is final, and the cluster knows. */
  get isOver(): boolean {
    return this.#isOver;
  }

  /** When {@link next} has something to do, if nothing comes back before. */
  get wakeAt(): number {
    if (this.#isOver) return Number.POSITIVE_INFINITY;
    const soonest = this.#awaited?.lateAt ?? this.#dueAt;
    if (this.#state.is === "held") return Math.min(soonest, this.#state.until);
    return this.#state.is === "waiting" ? Math.min(soonest, this.#route.failingSince + this.#unreachableMs) : soonest;
  }

  /** Returns the number of the request that {@link next} will find to be late. */
  lateRequest(now: number): number | undefined {
    return this.#awaited && now >= this.#awaited.lateAt ? this.#awaited.number : undefined;
  }

  /** Sends the next request to this node, unless a request is pending or a failover is in progress. */
  moveTo(node: number): void {
    if (!this.#awaited && !this.isFailing) this.#route.moveTo(node);
  }

  /** Returns what to send now. Ask until there is nothing more. */
  next(now: number): Send | undefined {
    if (this.#awaited && now >= this.#awaited.lateAt) {
      this.#note(this.#awaited, "request timed out", SILENT, now);
      this.#askAnother(this.#awaited, now);
    }
    this.look(now);
    return this.#isOver || this.#awaited || now < this.#dueAt ? undefined : this.#send(now);
  }

  /** Sees what the time has ended. */
  look(now: number): void {
    if (this.#state.is === "held") {
      if (now >= this.#state.until) this.#end({ is: "lost", reason: "expired", note: "" }, now);
    } else if (this.#state.is === "waiting") {
      if (now >= this.#route.failingSince + this.#unreachableMs) this.#end(this.#unreachable(), now);
    } else if (now >= this.#overAt && this.#isReleaseTried && !this.#awaited) {
      this.#finish();
    }
  }

  /** The user gives the locks back, or no longer waits for them. */
  release(now: number): void {
    this.look(now);
    if (this.#state.is === "held" || this.#state.is === "waiting") this.#end(RELEASED, now);
  }

  /** The wait limit has passed. It applies to queueing, so a first attempt continues. If no node responds, that is the reported reason. */
  timeOut(now: number): void {
    this.#isTimedOut = true;
    if (!this.isQueued) this.#unreachableMs = UNREACHABLE_TRY_MS;
    this.look(now);
    if (this.#state.is !== "waiting" || !(this.isQueued || this.#route.hasFailedEverywhere)) return;
    this.#end(this.#route.isTried ? RELEASED : this.#unreachable(), now);
  }

  /** The user can no longer use the locks. */
  abandon(now: number, note: string): void {
    this.look(now);
    if (this.#state.is === "held" || this.#state.is === "waiting") this.#end({ is: "lost", reason: "released", note }, now);
  }

  /** Whether an answer to this request would still count. */
  counts(number: number): boolean {
    return this.#find(number) !== undefined;
  }

  /** Applies a response. Returns false if a working node would not have sent it. */
  answered(number: number, answer: Answer, now: number): boolean {
    this.look(now);
    const request = this.#find(number);
    if (request === undefined) return true;
    const reply = read(answer);
    const problem = request.call === "release" ? this.#takeEnd(reply) : this.#take(request, reply, now);
    if (problem !== undefined) this.failed(number, problem, now, TOLD);
    return reply.state !== "none";
  }

  /** A connection that had worked has closed. The request is repeated at once; only a second interruption in a row is a failure. */
  interrupted(number: number, why: string, now: number): void {
    if (this.#isRepeating || number !== this.#awaited?.number) {
      this.failed(number, why, now);
      return;
    }
    this.#isRepeating = true;
    this.#open = this.#open.filter((open) => open.number !== number);
    this.#awaited = undefined;
    this.#last = undefined;
    this.#sendAt = now;
  }

  /** A request got no answer that helps, and will get none. */
  failed(number: number, why: string, now: number, weight = CUT): void {
    const request = this.#find(number);
    this.#open = this.#open.filter((open) => open !== request);
    if (request === undefined) return;
    this.#note(request, why, weight, now);
    if (request === this.#awaited) this.#askAnother(request, now);
  }

  #find(number: number): Open | undefined {
    for (const open of this.#open) if (open.number === number) return open;
    return undefined;
  }

  /** When the next request is to be sent. */
  get #dueAt(): number {
    if (this.#last === undefined) return this.mayBegin ? this.#sendAt : Number.POSITIVE_INFINITY;
    const { sentAt, waitMs } = this.#last;
    const { ttlMs } = this.#wish;
    if (!this.mayLinger) return sentAt + Math.min(ttlMs * POLL, POLL_MAX_MS);
    if (this.#state.is === "held") return sentAt + Math.min(ttlMs * PATIENCE, RENEWAL_PAUSE_MAX_MS);
    return sentAt + (waitMs > 0 ? POLL_PAUSE_MS : 0);
  }

  #send(now: number): Send {
    this.#requests += 1;
    this.#isReleaseTried = this.#isReleasing;
    const call = this.#isReleasing ? "release" : "hold";
    const waitMs = this.#isReleasing ? undefined : this.#waitMs;
    const body = this.#isReleasing ? `{"id":"${this.#wish.fields.id}"}` : this.#renewal(now, waitMs);
    const lateAt = now + (waitMs ?? 0) + this.#patienceMs;
    this.#awaited = { number: this.#requests, node: this.#route.node, call, body, sentAt: now, waitMs: waitMs ?? 0, lateAt };
    this.#open = this.#open.length === 0 || !this.mayLinger ? [this.#awaited] : [...this.#open, this.#awaited].slice(-OPEN_MAX);
    return this.#awaited;
  }

  /** The `wait_ms` of the next hold request. It is 0 while the node is not known to respond, so that a hung one shows at once. */
  get #waitMs(): number | undefined {
    const { ttlMs, waits } = this.#wish;
    if (!waits && this.#token === undefined) return undefined;
    return this.#route.isTried && this.mayLinger && !this.#isRepeating ? Math.floor(Math.min(ttlMs * POLL, POLL_MAX_MS)) : 0;
  }

  #renewal(now: number, waitMs: number | undefined): string {
    const { ttlMs } = this.#wish;
    this.#holds += 1;
    this.#overAt = now + ttlMs;
    const token = this.#token === undefined ? "" : `,"token":"${this.#token}"`;
    return `${this.#bodyStart},"ttl_ms":${ttlMs},"send":${this.#holds}${token}${waitMs === undefined ? "" : `,"wait_ms":${waitMs}`}}`;
  }

  /** Does what a node says of the hold, or returns what is wrong with it. */
  #take(request: Open, reply: Reply, now: number): string | undefined {
    switch (reply.state) {
      case "held":
        return this.#grant(request, reply, now);
      case "waiting":
        this.isQueued = true;
        this.#heard(request);
        if (this.#isTimedOut && this.#state.is === "waiting") this.#end(RELEASED, now);
        return undefined;
      case "lost":
        this.#end({ is: "lost", reason: reply.reason, note: reply.note }, now, false);
        return undefined;
      case "refused":
        if (this.#state.is !== "waiting") return "unexpected rejection while renewing a held lock";
        this.#end({ is: "refused", reason: reply.reason, cycle: reply.cycle }, now, this.#holds > 1);
        return undefined;
      case "failed": {
        const { reason, message } = reply;
        if (this.#state.is !== "waiting" || request !== this.#awaited) return message;
        this.#end({ is: "failed", reason, message }, now, this.#holds > 1);
        return undefined;
      }
      case "none":
        return reply.problem;
      case "ended":
        return "unexpected response";
    }
  }

  #grant(request: Open, { ttlMs, grants }: Reply & { state: "held" }, now: number): string | undefined {
    // Never longer than asked for: a release counts on that.
    const until = request.sentAt + Math.min(ttlMs, this.#wish.ttlMs);
    const before = this.#state.is === "held" ? this.#state : undefined;
    if (before === undefined && until <= now) return "the response arrived after the lease had expired";
    if (before?.grants.some(({ token }, at) => token !== grants[at]?.token)) {
      // They were taken anew, so they are other locks.
      this.#end({ is: "lost", reason: "unknown", note: "" }, now);
      return undefined;
    }
    this.#token = grants[0].token;
    this.#state = { is: "held", grants, until: Math.max(until, before?.until ?? until) };
    this.#heard(request);
    return undefined;
  }

  #takeEnd(reply: Reply): string | undefined {
    if (reply.state === "none") return reply.problem;
    if (reply.state !== "ended" && reply.state !== "failed") return "unexpected response";
    // Who gave up a wait has lost nothing.
    const hadIt = this.#state.is === "released" && this.#token !== undefined;
    if (reply.state === "ended" && reply.reason !== undefined && hadIt) {
      this.#state = { is: "lost", reason: reply.reason, note: "" };
    }
    this.mayRemain = reply.state === "failed";
    this.#finish();
    return undefined;
  }

  /** A node has answered, so what others say to earlier requests is no news. */
  #heard(request: Open): void {
    this.#open = this.#open.filter(({ number }) => number > request.number);
    this.#route.answered(request.node);
    this.problem = undefined;
    this.#isRepeating = false;
    if (request !== this.#awaited) return;
    this.#awaited = undefined;
    this.#last = request;
  }

  #note({ node, call, lateAt }: Open, why: string, weight: number, now: number): void {
    // A holder that notices a failure this late was paused, so the node is not at fault.
    if (this.#state.is === "held" && now >= Math.min(this.#state.until, lateAt + PATIENCE_MAX_MS)) return;
    if (call === "hold" && weight >= (this.problem?.weight ?? CUT)) this.problem = { node, why, weight };
  }

  /** Its message is what a node said, if one did. */
  #unreachable(): State {
    return { is: "failed", reason: "unreachable", message: this.problem?.weight === TOLD ? this.problem.why : "" };
  }

  #askAnother(request: Open, now: number): void {
    this.#awaited = undefined;
    this.#last = undefined;
    this.#sendAt = now + this.#route.failed(request.node, now, this.#patienceMs);
  }

  #end(state: State, now: number, isToldToCluster = true): void {
    this.#state = state;
    this.#open = [];
    this.#awaited = undefined;
    this.#last = undefined;
    this.mayBegin = true;
    this.#isReleasing = true;
    this.#isRepeating = false;
    this.#route.startRound();
    this.#sendAt = now;
    this.mayRemain = isToldToCluster && this.#holds > 0;
    if (!this.mayRemain) this.#finish();
  }

  #finish(): void {
    this.#isOver = true;
    this.#open = [];
    this.#awaited = undefined;
  }
}
