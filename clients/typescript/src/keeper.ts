import type { Clock } from "./clock.js";
import type { Hold, Send, State } from "./hold.js";
import type { Notices } from "./notices.js";
import type { Answer } from "./reply.js";
import { Request, type Sender } from "./request.js";
import { clearTimeout, IS_PAGE, setTimeout, type Timer, unref } from "./runtime.js";
import { Slots, type SlotUser } from "./slots.js";
import type { Transport } from "./transport.js";

/** Timers stop while the machine is suspended, so a hold reads the clock at least this often. */
const LOOK_MS = 1_000;
/** How long `release` waits for its confirmation. The retries continue after that. */
const CONFIRM_MS = 3_000;
/**
 * The requests of a release keep the process alive for this long. Then it is retried once per such period, at the same moment
 * for all holds, and waits for half of it. The process can exit in the other half.
 */
const ROUND_MS = 5_000;
/** A shorter wait is not reported. */
const NOTICE_AFTER_MS = 1_000;
/** First requests in flight, on a WebSocket and otherwise. A larger burst would make responses late, and so cause repetitions. */
const [STARTING_MAX, STARTING_PLAIN_MAX] = [512, 50];
const NEVER = Number.POSITIVE_INFINITY;

/** The plain long polls of this process. Each needs a connection, and a browser has six per address for all its tabs. */
const longPolls = new Slots(() => (IS_PAGE ? 4 : 100));

/** Only a web page has this event. */
interface Page {
  addEventListener?(type: "pagehide", listener: () => void): void;
  removeEventListener?(type: "pagehide", listener: () => void): void;
}
const page = globalThis as Page;

/** What the holds of one client share. */
export interface Shared {
  readonly clock: Clock;
  readonly transport: Transport;
  readonly notices: Notices;
  /** From {@link startingSlots}. */
  readonly starting: Slots;
}

export function startingSlots(transport: Transport): Slots {
  return new Slots(() => (transport.current?.isConnected ? STARTING_MAX : STARTING_PLAIN_MAX));
}

/** Drives a {@link Hold}: it sends the requests, delivers the responses, and runs the timer. */
export class Keeper implements Sender, SlotUser {
  /** Resolves with the first state that is not `waiting`. */
  readonly settled: Promise<State>;
  readonly names: readonly string[];
  /** Called when the locks are lost, before anything else runs. */
  onLoss: (() => void) | undefined;

  readonly #hold: Hold;
  readonly #shared: Shared;
  readonly #onPageHide: (() => void) | undefined;
  #open: Request[] = [];
  #reported: State["is"] = "waiting";
  #isStarting = true;
  #usesLongPolls = false;
  #timer: Timer | undefined;
  #timerAt = NEVER;
  #isTimerUnrefed = false;
  #noticeAt: number;
  /** When a release begins to be retried only once per round, when the next round is, and when its open requests end. */
  #roundsFrom = NEVER;
  #roundAt = 0;
  #cutAt = NEVER;
  #confirmation: Promise<void> | undefined;
  #confirmBy = NEVER;
  #confirm: (() => void) | undefined;
  #settle: ((state: State) => void) | undefined;
  #over: Promise<void> | undefined;
  #overListeners: (() => void)[] | undefined;

  /** `now` is the time at which the hold was created. */
  constructor(hold: Hold, names: readonly string[], shared: Shared, now: number) {
    this.#hold = hold;
    this.names = names;
    this.#shared = shared;
    this.#noticeAt = hold.waits ? now + NOTICE_AFTER_MS : NEVER;
    this.settled = new Promise((resolve) => {
      this.#settle = resolve;
    });
    if (page.addEventListener !== undefined) {
      this.#onPageHide = () => this.#leavePage();
      page.addEventListener("pagehide", this.#onPageHide);
    }
    this.#step(now);
  }

  /** The state at this moment. */
  get state(): State {
    const { state } = this.#hold;
    if (state.is === "held" && this.#shared.clock.now() >= state.until) this.#step();
    return this.#hold.state;
  }

  /** For how long the locks are held without another renewal. */
  get leftMs(): number {
    const { state } = this;
    return state.is === "held" ? state.until - this.#shared.clock.now() : 0;
  }

  /** The index of the node that responded last. */
  get node(): number {
    return this.#hold.node;
  }

  /** Whether a node has confirmed that the hold is queued. */
  get isQueued(): boolean {
    return this.#hold.isQueued;
  }

  /** Whether a request has failed since the last response. */
  get isFailing(): boolean {
    return this.#hold.isFailing;
  }

  /** What is wrong with the nodes, if anything. */
  get problem(): string {
    const { problem } = this.#hold;
    return problem ? `${this.#shared.transport.hosts[problem.node]?.url}: ${problem.why}` : "";
  }

  /** Whether the cluster may still have the hold, although it has ended here. */
  get mayRemain(): boolean {
    return this.#hold.mayRemain;
  }

  /** Whether the hold has ended, and its release is confirmed, given up or unnecessary. */
  get isOver(): boolean {
    return this.#hold.isOver;
  }

  /** Resolves once {@link isOver}. */
  get over(): Promise<void> {
    this.#over ??= new Promise((resolve) => this.whenOver(resolve));
    return this.#over;
  }

  whenOver(listener: () => void): void {
    if (this.isOver) listener();
    else if (this.#overListeners === undefined) this.#overListeners = [listener];
    else this.#overListeners.push(listener);
  }

  /** Releases the locks. Resolves once {@link isOver}, or after {@link CONFIRM_MS}, and keeps the process alive until then. */
  release(): Promise<void> {
    const now = this.#shared.clock.now();
    if (this.#confirmation === undefined) {
      this.#confirmBy = now + CONFIRM_MS;
      this.#confirmation = new Promise((resolve) => {
        this.#confirm = resolve;
      });
    }
    const confirmation = this.#confirmation;
    this.#hold.release(now);
    this.#step(now);
    return confirmation;
  }

  /** Ends the wait for the locks. */
  cancel(): void {
    this.#hold.release(this.#shared.clock.now());
    this.#step();
  }

  timeOut(): void {
    this.#hold.timeOut(this.#shared.clock.now());
    this.#step();
  }

  /** Retries the release at the normal pace for another round, because an acquire waits for it. */
  keepRetrying(): void {
    const now = this.#shared.clock.now();
    this.#postponeRounds(now);
    this.#step(now);
  }

  wake(): void {
    void Promise.resolve().then(() => this.#step());
  }

  responded(request: Request, answer: Answer): void {
    const now = this.#shared.clock.now();
    if (!this.#hold.answered(request.number, answer, now)) request.address?.reportFailure(request);
    this.#step(now);
  }

  failed(request: Request, why: string, isInterruption: boolean): void {
    const now = this.#shared.clock.now();
    if (isInterruption) this.#hold.interrupted(request.number, why, now);
    else this.#hold.failed(request.number, why, now);
    this.#step(now);
  }

  /** A WebSocket closes with its page, possibly before it has sent the release. A plain request outlives the page. */
  #leavePage(): void {
    this.#hold.abandon(this.#shared.clock.now(), "the page was closed");
    this.#step();
    for (const { address, connection, call, body } of this.#open) {
      if (connection !== undefined) address?.post(new Request({ responded() {}, failed() {} }, call, body));
    }
  }

  #step(now = this.#shared.clock.now()): void {
    const hold = this.#hold;
    hold.look(now);
    this.#report(now);
    if (!hold.isOver) this.#sendDue(now);
    this.#report(now);
    if (this.#open.length > 0) this.#cancelObsolete();
    if (hold.isOver || now >= this.#confirmBy) {
      this.#confirm?.();
      this.#confirmation = undefined;
      this.#confirmBy = NEVER;
    }
    if (hold.isOver) {
      this.#finish();
      return;
    }
    if (now >= this.#noticeAt) this.#noticeAt = this.#shared.notices.report(this) ? NEVER : now + NOTICE_AFTER_MS;
    this.#schedule(now);
  }

  #report(now: number): void {
    const { state, isQueued } = this.#hold;
    if (this.#isStarting && (isQueued || state.is !== "waiting")) {
      this.#isStarting = false;
      // If no node responds, the holds that have not started must find that out soon, too.
      this.#shared.starting.release(this, state.is === "failed" && state.reason === "unreachable");
    }
    if (state.is === this.#reported) return;
    this.#reported = state.is;
    this.#noticeAt = NEVER;
    this.#releaseLongPoll();
    if (state.is !== "held" && this.#roundsFrom === NEVER) this.#postponeRounds(now);
    if (state.is === "lost") this.onLoss?.();
    this.#settle?.(state);
    this.#settle = undefined;
  }

  #postponeRounds(now: number): void {
    this.#roundsFrom = now + ROUND_MS;
    this.#roundAt = nextRound(this.#roundsFrom);
    this.#cutAt = this.#roundsFrom;
  }

  #sendDue(now: number): void {
    const hold = this.#hold;
    const late = hold.lateRequest(now);
    if (late !== undefined || now >= this.#cutAt) this.#reportLate(late, now);
    if (now >= this.#roundsFrom) {
      if (now < this.#roundAt) return;
      this.#roundAt = nextRound(now);
      this.#cutAt = now + ROUND_MS / 2;
    }
    const { transport, starting } = this.#shared;
    if (transport.current?.isLeader || !hold.hasBegun) hold.moveTo(transport.first);
    if (this.#isStarting) hold.mayBegin = starting.acquire(this);
    else hold.mayLinger = this.#mayLongPoll();
    for (let send = hold.next(now); send; send = hold.next(now)) this.#send(send, now);
  }

  #reportLate(late: number | undefined, now: number): void {
    const isCut = now >= this.#cutAt;
    if (isCut) this.#cutAt = NEVER;
    for (const request of this.#open) {
      if (request.isOpen && request.number === late) request.address?.reportLate(request);
      if (isCut) this.#hold.failed(request.number, "request timed out", now);
    }
  }

  #mayLongPoll(): boolean {
    const { state, node } = this.#hold;
    if ((state.is === "waiting" || state.is === "held") && this.#shared.transport.addressOf(node)?.isPlain) {
      this.#usesLongPolls = true;
      // A holder only learns of a loss sooner, whereas a waiter leaves a granted lock unused.
      return state.is === "held" ? longPolls.acquireSpare(this) : longPolls.acquire(this);
    }
    this.#releaseLongPoll();
    return true;
  }

  #releaseLongPoll(): void {
    if (this.#usesLongPolls) longPolls.release(this);
    this.#usesLongPolls = false;
  }

  #send({ number, node, call, body, waitMs }: Send, now: number): void {
    const request = new Request(this, call, body, number, waitMs > 0);
    this.#open.push(request);
    this.#shared.transport.send(node, request, now);
  }

  #cancelObsolete(): void {
    let kept = 0;
    for (const request of this.#open) {
      if (request.isOpen && this.#hold.counts(request.number)) this.#open[kept++] = request;
      else request.cancel();
    }
    while (this.#open.length > kept) this.#open.pop();
  }

  #schedule(now: number): void {
    const dueAt = now >= this.#roundsFrom ? this.#roundAt : this.#hold.wakeAt;
    const wakeAt = Math.min(dueAt, this.#cutAt, this.#confirmBy, now + LOOK_MS);
    // An earlier timer is kept, so a short hold needs only one. Not in a page: browsers throttle chains of timers.
    const keepsProcessAlive = this.#roundsFrom === NEVER || this.#confirmBy !== NEVER;
    if (wakeAt < this.#timerAt || IS_PAGE || (keepsProcessAlive && this.#isTimerUnrefed)) {
      clearTimeout(this.#timer);
      this.#timerAt = wakeAt;
      this.#isTimerUnrefed = false;
      this.#timer = setTimeout(
        () => {
          this.#timerAt = NEVER;
          this.#step();
        },
        Math.min(Math.max(Math.ceil(wakeAt - now), 0), LOOK_MS),
      );
    }
    if (!keepsProcessAlive && this.#timer !== undefined) {
      this.#isTimerUnrefed = true;
      unref(this.#timer);
    }
  }

  #finish(): void {
    clearTimeout(this.#timer);
    if (this.#onPageHide !== undefined) page.removeEventListener?.("pagehide", this.#onPageHide);
    const listeners = this.#overListeners;
    this.#overListeners = undefined;
    if (listeners !== undefined) for (const listener of listeners) listener();
  }
}

function nextRound(now: number): number {
  return (Math.floor(now / ROUND_MS) + 1) * ROUND_MS;
}
