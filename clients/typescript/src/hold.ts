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
  readonly path: "/v1/hold" | "/v1/release";
  readonly body: Readonly<Record<string, unknown>>;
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
const [UNREACHABLE_MS, UNREACHABLE_TRY_MS] = [10_000, PATIENCE_MAX_MS];
/** How much a failure says of the cluster: that nothing came back, that a node is silent, what a node said. */
const [CUT, SILENT, TOLD] = [0, 1, 2];
/** Requests without an answer, which may still come. */
const OPEN_MAX = 4;

/**
 * One hold, from the first request to the answer to its release. It has no sockets, timers and clocks: it is told what
 * came back and what time it is, in milliseconds. `tests/vectors/README.md` has the rules, which all clients share.
 */
export class Hold {
  readonly #wish: Wish;
  readonly #route: Route;
  readonly #patienceMs: number;
  readonly #unreachableMs: number;
  #state: State = { is: "waiting" };
  #open: Open[] = [];
  /** The newest request, until it is answered or late. */
  #awaited: Open | undefined;
  #sendAt: number;
  /** The last request, if it was answered. The next one follows from that. */
  #last: Open | undefined;
  #requests = 0;
  #holds = 0;
  #token: string | undefined;
  /** After that the cluster has ended the hold, whatever it granted. */
  #overAt: number;
  #isReleasing = false;
  /** One request is sent for it in any case: the cluster may have stood still, and with it the time of the locks. */
  #isReleaseTried = false;
  #isOver = false;
  /** Whether the cluster may still know the hold, although it has ended here. */
  mayRemain = false;
  /** Whether the first request may be sent. Too many at once would be late. */
  mayBegin = true;
  /** Whether a node may keep an answer back until there is news. It costs a connection. */
  mayLinger = true;
  /** How many were in the queue before it, as a node last said. */
  ahead = 0;
  /** Of what was wrong since a node last helped, what says most, in words. */
  problem: { readonly node: number; readonly why: string; readonly weight: number } | undefined;

  constructor(wish: Wish, nodes: number, now: number) {
    this.#wish = wish;
    this.#route = new Route(nodes);
    this.#patienceMs = Math.min(wish.ttlMs * PATIENCE, PATIENCE_MAX_MS);
    this.#unreachableMs = wish.waits ? UNREACHABLE_MS : UNREACHABLE_TRY_MS;
    this.#sendAt = now;
    this.#overAt = now;
  }

  get state(): State {
    return this.#state;
  }

  /** What is the same in all holds that wait for the same locks. */
  get wanted(): unknown {
    const { namespace, locks } = this.#wish.fields;
    return [namespace, locks];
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
    if (this.#state.is === "held" || this.#state.is === "waiting") this.#end({ is: "released" }, now);
  }

  /** The time that the user had for the wait is over. If no node answers, that is the reason, and not that others have the locks. */
  timeOut(now: number): void {
    this.look(now);
    if (this.#state.is === "waiting") this.#end(this.#route.isTried || !this.mayBegin ? { is: "released" } : this.#unreachable(), now);
  }

  /** The user can no longer use the locks. */
  abandon(now: number, note: string): void {
    this.look(now);
    if (this.#state.is === "held" || this.#state.is === "waiting") this.#end({ is: "lost", reason: "released", note }, now);
  }

  /** Whether an answer to this request would still count. */
  counts(number: number): boolean {
    return this.#open.some((open) => open.number === number);
  }

  /** A node has answered. */
  answered(number: number, answer: Answer, now: number): void {
    this.look(now);
    const request = this.#open.find((open) => open.number === number);
    if (request === undefined) return;
    const reply = read(answer);
    const problem = request.path === "/v1/release" ? this.#takeEnd(reply) : this.#take(request, reply, now);
    if (problem !== undefined) this.failed(number, problem, now, TOLD);
  }

  /** A request got no answer that helps, and will get none. */
  failed(number: number, why: string, now: number, weight = CUT): void {
    const request = this.#open.find((open) => open.number === number);
    this.#open = this.#open.filter((open) => open !== request);
    if (request === undefined) return;
    this.#note(request, why, weight, now);
    if (request === this.#awaited) this.#askAnother(request, now);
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
    const { id } = this.#wish.fields;
    const [waitMs, body] = this.#isReleasing ? [0, { id }] : this.#renewal(now);
    this.#isReleaseTried = this.#isReleasing;
    const path = this.#isReleasing ? "/v1/release" : "/v1/hold";
    const lateAt = now + waitMs + this.#patienceMs;
    this.#awaited = { number: this.#requests, node: this.#route.node, path, body, sentAt: now, waitMs, lateAt };
    this.#open = [...this.#open, this.#awaited].slice(this.mayLinger ? -OPEN_MAX : -1);
    return this.#awaited;
  }

  #renewal(now: number): [number, Send["body"]] {
    const { fields, ttlMs, waits } = this.#wish;
    this.#holds += 1;
    this.#overAt = now + ttlMs;
    const body = { ...fields, ttl_ms: ttlMs, send: this.#holds, ...(this.#token !== undefined && { token: this.#token }) };
    if (!waits && this.#token === undefined) return [0, body];
    // A node that hangs shows at once, unless it was asked to wait.
    const waitMs = this.#route.isTried && this.mayLinger ? Math.floor(Math.min(ttlMs * POLL, POLL_MAX_MS)) : 0;
    return [waitMs, { ...body, wait_ms: waitMs }];
  }

  /** Does what a node says of the hold, or returns what is wrong with it. */
  #take(request: Open, reply: Reply, now: number): string | undefined {
    switch (reply.state) {
      case "held":
        return this.#grant(request, reply, now);
      case "waiting":
        this.ahead = reply.ahead;
        this.#heard(request);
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
    this.#token = String(grants[0].token);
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
    if (request !== this.#awaited) return;
    this.#awaited = undefined;
    this.#last = request;
  }

  #note({ node, path, lateAt }: Open, why: string, weight: number, now: number): void {
    // A holder that notices a failure this late was paused, so the node is not at fault.
    if (this.#state.is === "held" && now >= Math.min(this.#state.until, lateAt + PATIENCE_MAX_MS)) return;
    if (path === "/v1/hold" && weight >= (this.problem?.weight ?? CUT)) this.problem = { node, why, weight };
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
