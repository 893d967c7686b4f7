import { type Clock, NEVER } from "../common/clock.js";
import type { MultiMap } from "../common/multi-map.js";
import { clearTimeout, IS_PAGE, setBackgroundTimeout, setTimeout, type Timer, unref } from "../common/runtime.js";
import { Slots, type SlotUser } from "../common/slots.js";
import type { WorkOutcome } from "../common/work-outcome.js";
import { type Failure, type NodeFailure, TIMED_OUT } from "../connection/failure.js";
import { type Destination, Request, type Sender } from "../connection/request.js";
import type { Transport } from "../connection/transport.js";
import {
  LONG_POLLS_MAX,
  PAUSE_MS,
  PAUSES_MAX,
  PLAIN_STARTING_HOLDS_MAX,
  RELEASE_WAIT_MS,
  STARTING_HOLDS_MAX,
} from "../selection/constants.js";
import type { Response } from "../selection/verdict.js";
import { type Attempt, type HeldState, type Hold, LOSS_POLL_DELAY_MS, type State } from "./hold.js";
import { errorForState } from "./state-error.js";

/** Maximum interval between clock checks. Timers stop during a suspend, so a long timer would detect an expiry late. */
const CLOCK_CHECK_MS = 1_000;
/**
 * An unconfirmed release is retried at the normal rate for this long, which keeps the process alive. After that it is retried in rounds of
 * this length, aligned across all holds. Requests are cancelled halfway through a round, so the process can exit in the second half.
 */
const RELEASE_ROUND_MS = 5_000;
/** Waits shorter than this are not reported. */
const REPORT_AFTER_MS = 1_000;

/** Limits this process's long polls over plain HTTP. Each occupies a connection, and a browser allows six per host across all tabs. */
const longPolls = new Slots(() => (IS_PAGE ? 4 : LONG_POLLS_MAX));

/** The `pagehide` event API, which exists only in a web page. */
interface Page {
  addEventListener?(type: "pagehide", listener: () => void): void;
  removeEventListener?(type: "pagehide", listener: () => void): void;
}
const page = globalThis as Page;

/** The state shared by all holds of a client. */
export interface RenewerContext {
  readonly clock: Clock;
  readonly transport: Transport;
  readonly waitReporter: {
    /** Reports a long wait. Returns false if it must be called again later. */
    report(renewer: Renewer): boolean;
    reportUnconfirmedRelease(renewer: Renewer): void;
  };
  /** The granted holds, by lock name. */
  readonly held: MultiMap<Renewer>;
  /** Limits the initial requests in flight, because a larger burst would cause timeouts. Created by {@link createStartSlots}. */
  readonly startSlots: Slots;
}

/** The connection to another thread that renews the same hold. */
export interface Peer {
  /** Applies the other thread's changes to the hold. Called before the hold's deadline is checked. */
  receive(now: number): void;
  /** Called after each step while the locks are held. The next step is due at `timerAt`. */
  publish(state: HeldState, now: number, timerAt: number): void;
  /** Called when the locks stop being held, before any of the application's code runs. */
  end(): void;
}

export function createStartSlots(transport: Transport): Slots {
  return new Slots(() => (transport.pool.current.isConnected ? STARTING_HOLDS_MAX : PLAIN_STARTING_HOLDS_MAX));
}

/** Drives a {@link Hold}: sends its requests, delivers the responses and runs its timer. */
export class Renewer implements Sender<Attempt>, SlotUser {
  /** Resolves with the first state that is not `waiting`. */
  readonly settled: Promise<State>;
  readonly names: readonly string[];
  /** Called synchronously when the locks are lost, before any other code can observe the loss. */
  onLoss: (() => void) | undefined;
  /** Called once when the locks stop being held. After a release, `confirmation` is the result of {@link release}. */
  onEnd: ((confirmation: Promise<void> | undefined) => void) | undefined;

  readonly #createdAt: number;
  #grantedAt = NEVER;
  readonly #hold: Hold;
  readonly #context: RenewerContext;
  readonly #peer: Peer | undefined;
  readonly #onPageHide: (() => void) | undefined;
  #requests: Request<Attempt>[] = [];
  /** The address that sent the last response. */
  #responder: Destination | undefined;
  #publishedKind: State["kind"] = "waiting";
  #isStarting = true;
  #usesLongPolls = false;
  #timer: Timer | undefined;
  #timerAt = NEVER;
  #isTimerUnrefed = false;
  #pageTimer: Timer | undefined;
  #pageTimerAt = NEVER;
  #reportWaitAt: number;
  /** The time from which the release is retried only once per round. See {@link RELEASE_ROUND_MS}. */
  #retryRoundsStartAt = NEVER;
  #nextRoundAt = 0;
  /** The time at which the current round's pending requests are cancelled. */
  #roundEndsAt = NEVER;
  #confirmation: Promise<void> | undefined;
  #confirmDeadline = NEVER;
  #confirmPauseCount = 0;
  #resolveConfirmation: (() => void) | undefined;
  #resolveSettled: ((state: State) => void) | undefined;
  #finished: Promise<void> | undefined;
  #finishListeners: (() => void)[] | undefined;

  /** `now` is the time at which the hold was created. */
  constructor(hold: Hold, names: readonly string[], context: RenewerContext, now: number, peer?: Peer) {
    this.#hold = hold;
    this.#createdAt = now;
    this.names = names;
    this.#context = context;
    this.#peer = peer;
    this.#reportWaitAt = hold.shouldWait ? now + REPORT_AFTER_MS : NEVER;
    this.settled = new Promise((resolve) => {
      this.#resolveSettled = resolve;
    });
    if (page.addEventListener !== undefined) {
      this.#onPageHide = () => this.#releaseOnPageHide();
      page.addEventListener("pagehide", this.#onPageHide);
    }
    this.#readPool();
    this.#step(now);
  }

  /** The current state. Checks the peer and the local deadline first. */
  get state(): State {
    if (this.#hold.state.kind === "held" && !this.#isStillHeld()) this.#step();
    return this.#hold.state;
  }

  /** Milliseconds until the local deadline, or 0 if the locks are not held. */
  get leftMs(): number {
    const { state } = this;
    return state.kind === "held" ? state.deadline - this.#context.clock.now() : 0;
  }

  /** Whether a node has confirmed that the hold is queued. */
  get isQueued(): boolean {
    return this.#hold.isQueued;
  }

  /** A requested lock that this client has held since before the request, which may therefore be nested in the holder's work. */
  get selfHeldName(): string | undefined {
    return this.names.find((name) => {
      const [oldest] = this.#context.held.get(name) ?? [];
      return oldest !== undefined && oldest.#grantedAt <= this.#createdAt;
    });
  }

  /** Whether a request has failed since the last response. */
  get isFailing(): boolean {
    return this.#hold.isFailing;
  }

  /** The most informative failure since the last successful response. */
  get failure(): NodeFailure | undefined {
    return this.#hold.failure;
  }

  /** Whether the hold may still exist on the cluster although it has ended locally. */
  get mayRemainOnCluster(): boolean {
    return this.#hold.mayRemainOnCluster;
  }

  /** Whether the hold has ended and its release is confirmed, abandoned or unnecessary. */
  get isFinished(): boolean {
    return this.#hold.isFinished;
  }

  /** Resolves once {@link isFinished} is true. */
  get finished(): Promise<void> {
    this.#finished ??= new Promise((resolve) => this.onFinished(resolve));
    return this.#finished;
  }

  onFinished(listener: () => void): void {
    if (this.isFinished) listener();
    else if (this.#finishListeners === undefined) this.#finishListeners = [listener];
    else this.#finishListeners.push(listener);
  }

  /**
   * Releases the locks. Resolves once the hold is finished or {@link RELEASE_WAIT_MS} has elapsed, and keeps the process alive until
   * then.
   */
  release(): Promise<void> {
    const now = this.#readClock();
    if (this.#confirmation === undefined) {
      this.#confirmDeadline = now + RELEASE_WAIT_MS;
      this.#confirmation = new Promise((resolve) => {
        this.#resolveConfirmation = resolve;
      });
    }
    const confirmation = this.#confirmation;
    if (this.#hold.isLapsing) this.#postponeRetryRounds(now);
    this.#hold.release(now);
    this.#step(now);
    return confirmation;
  }

  /** Records that the application has released the locks with effect from `time`, so that the peer renews them no longer than that. */
  deferRelease(time: number): void {
    this.#hold.releaseAt = time;
    this.#step();
  }

  startWork(): void {
    this.#hold.startWork();
  }

  /** Sets the exit status of the release, which must follow. */
  endWork(outcome: WorkOutcome): void {
    this.#hold.endWork(outcome, this.#readClock());
  }

  /** Cancels the acquire, and releases the locks if they were already granted. */
  cancel(): void {
    this.#hold.release(this.#context.clock.now());
    this.#step();
  }

  /** Applies a force-release without waiting for a renewal to report it. */
  forceRelease(note: string): void {
    this.#hold.abandon(this.#context.clock.now(), note, "forced");
    this.#step();
  }

  timeOut(): void {
    this.#hold.timeOut(this.#readClock());
    this.#step();
  }

  /** Keeps retrying the release at the normal rate for another round, because an acquire is waiting for it. */
  keepRetrying(): void {
    const now = this.#readClock();
    this.#postponeRetryRounds(now);
    this.#step(now);
  }

  wake(): void {
    void Promise.resolve().then(() => this.#step());
  }

  responded(request: Request<Attempt>, response: Response): void {
    const now = this.#readClock();
    if (!request.isLossPoll) {
      this.#responder = request.address;
      // Only the renewals on its connection show that a loss poll is still alive.
      if (this.#requests.some((other) => other.isLossPoll && !other.sharesConnectionWith(request))) this.#hold.endLossPoll();
    }
    this.#readPool();
    this.#hold.onResponse(request.spec, response, now);
    this.#step(now);
  }

  failed({ spec }: Request<Attempt>, failure: Failure | undefined): void {
    const now = this.#readClock();
    this.#readPool();
    if (failure === undefined) this.#hold.onInterruption(spec, now);
    else this.#hold.onFailure(spec, failure, now);
    this.#step(now);
  }

  /**
   * Must precede the outcome of a request, whose DNS lookup may have added addresses. The delay is not read at every step, so that the
   * requests of other holds cannot keep postponing this one.
   */
  #readPool(): void {
    const { pool } = this.#context.transport;
    this.#hold.addressCount = pool.size;
    this.#hold.notBefore = pool.notBefore;
  }

  /**
   * Releases the locks when the page closes. The WebSocket may close before it sends the release, so the release is also sent over plain
   * HTTP, which outlives the page.
   */
  #releaseOnPageHide(): void {
    this.#hold.abandon(this.#context.clock.now(), "the page was closed");
    this.#step();
    for (const { address, connection, spec } of this.#requests) {
      if (connection !== undefined) address?.post(new Request({ responded() {}, failed() {} }, spec));
    }
  }

  #isStillHeld(): boolean {
    const now = this.#context.clock.now();
    this.#peer?.receive(now);
    const { state } = this.#hold;
    return state.kind === "held" && now < state.deadline;
  }

  /** Returns the time, and applies the peer's changes. An overdue timer means that the process was paused, or its event loop blocked. */
  #readClock(): number {
    const now = this.#context.clock.now();
    this.#peer?.receive(now);
    if (now > this.#timerAt + PAUSE_MS) {
      this.#timerAt = NEVER;
      this.#hold.onPause(now);
      if (now >= this.#confirmDeadline && this.#confirmPauseCount++ < PAUSES_MAX) {
        this.#confirmDeadline = now + RELEASE_WAIT_MS;
        this.#postponeRetryRounds(now);
      }
    }
    return now;
  }

  #step(now = this.#readClock()): void {
    const hold = this.#hold;
    hold.addressCount = this.#context.transport.pool.size;
    hold.checkDeadlines(now);
    this.#publishState(now);
    if (!hold.isFinished) this.#sendDueRequests(now);
    this.#publishState(now);
    if (this.#requests.length > 0) this.#cancelObsoleteRequests();
    if (hold.isFinished || now >= this.#confirmDeadline) {
      const isUnconfirmed = this.#confirmation !== undefined && hold.mayRemainOnCluster && hold.state.kind === "released";
      if (isUnconfirmed) this.#context.waitReporter.reportUnconfirmedRelease(this);
      this.#resolveConfirmation?.();
      this.#confirmation = undefined;
      this.#confirmDeadline = NEVER;
    }
    if (hold.isFinished) {
      this.#finish();
      return;
    }
    if (now >= this.#reportWaitAt) this.#reportWaitAt = this.#context.waitReporter.report(this) ? NEVER : now + REPORT_AFTER_MS;
    this.#schedule(now);
    if (hold.state.kind === "held") this.#peer?.publish(hold.state, now, this.#timerAt);
  }

  #publishState(now: number): void {
    const { state, isQueued } = this.#hold;
    if (this.#isStarting && (isQueued || state.kind !== "waiting")) {
      this.#isStarting = false;
      // If the cluster is unreachable, start all queued holds so that they also fail promptly.
      this.#context.startSlots.release(this, state.kind === "failed" && state.reason === "unreachable");
    }
    if (state.kind === this.#publishedKind) return;
    if (state.kind === "held") {
      this.#grantedAt = now;
      for (const name of this.names) this.#context.held.add(name, this);
    } else if (this.#publishedKind === "held") {
      this.#peer?.end();
      for (const name of this.names) this.#context.held.remove(name, this);
      this.onEnd?.(state.kind === "released" ? this.#confirmation : undefined);
    }
    this.#publishedKind = state.kind;
    this.#reportWaitAt = NEVER;
    this.#releaseLongPoll();
    if (state.kind !== "held" && this.#retryRoundsStartAt === NEVER) this.#postponeRetryRounds(now);
    if (state.kind === "lost") this.onLoss?.();
    // Work that hangs never sees the loss.
    if (state.kind === "lost" && state.reason === "max_hold") {
      console.warn(`leasehold: ${errorForState(state, this.names, undefined).message}`);
    }
    this.#resolveSettled?.(state);
    this.#resolveSettled = undefined;
  }

  #postponeRetryRounds(now: number): void {
    this.#retryRoundsStartAt = now + RELEASE_ROUND_MS;
    this.#nextRoundAt = nextRound(this.#retryRoundsStartAt);
    this.#roundEndsAt = this.#retryRoundsStartAt;
  }

  #sendDueRequests(now: number): void {
    const hold = this.#hold;
    const overdue = hold.overdueRequest(now);
    if (overdue !== undefined || now >= this.#roundEndsAt) this.#reportOverdue(overdue, now);
    if (now >= this.#retryRoundsStartAt) {
      if (now < this.#nextRoundAt) return;
      this.#nextRoundAt = nextRound(now);
      this.#roundEndsAt = now + RELEASE_ROUND_MS / 2;
    }
    const { transport, startSlots } = this.#context;
    if (transport.pool.current !== this.#responder) hold.onAddressChange();
    if (this.#isStarting) hold.mayStart = startSlots.acquire(this);
    else hold.mayLongPoll = this.#acquireLongPoll();
    for (let send = hold.next(now); send; send = hold.next(now)) this.#send(send);
  }

  #reportOverdue(overdue: Attempt | undefined, now: number): void {
    const hasRoundEnded = now >= this.#roundEndsAt;
    if (hasRoundEnded) this.#roundEndsAt = NEVER;
    for (const request of this.#requests) {
      if (request.isOpen && request.spec === overdue) request.address?.reportOverdue(request, now);
      if (hasRoundEnded) this.#hold.onFailure(request.spec, TIMED_OUT, now);
    }
  }

  #acquireLongPoll(): boolean {
    const { state, isQueued } = this.#hold;
    const { pool, network } = this.#context.transport;
    // A hold takes a slot only once it is queued, so that the slots go to the front of the queue.
    if (((state.kind === "waiting" && isQueued) || state.kind === "held") && pool.current.isPlain) {
      this.#usesLongPolls = true;
      // Waiters have priority: without a long poll a waiter leaves a granted lock idle, whereas a holder only detects a loss later.
      return state.kind === "held" ? network.optionalLongPollsMax > 0 && longPolls.acquireSpare(this) : longPolls.acquire(this);
    }
    this.#releaseLongPoll();
    return true;
  }

  #releaseLongPoll(): void {
    if (this.#usesLongPolls) longPolls.release(this);
    this.#usesLongPolls = false;
  }

  #send(attempt: Attempt): void {
    const { transport } = this.#context;
    const request = new Request(this, attempt);
    attempt.url = transport.pool.current.target.url;
    this.#requests.push(request);
    transport.send(request);
  }

  #cancelObsoleteRequests(): void {
    let kept = 0;
    for (const request of this.#requests) {
      if (request.isOpen && this.#hold.isPending(request.spec)) this.#requests[kept++] = request;
      else request.cancel();
    }
    while (this.#requests.length > kept) this.#requests.pop();
  }

  #schedule(now: number): void {
    const dueAt = now >= this.#retryRoundsStartAt ? this.#nextRoundAt : this.#hold.wakeAt;
    if (IS_PAGE) this.#setPageTimer(this.#hold.state.kind === "held" ? dueAt : NEVER, now);
    // Reuse a timer that fires earlier. The first one fires before a loss poll can be due, so that a short hold needs no other. Pages
    // always set a new timer, because browsers throttle chained timers.
    const checkAt = now + (this.#timer === undefined ? LOSS_POLL_DELAY_MS : CLOCK_CHECK_MS);
    const wakeAt = Math.min(dueAt, this.#roundEndsAt, this.#confirmDeadline, checkAt);
    const keepsProcessAlive = this.#retryRoundsStartAt === NEVER || this.#confirmDeadline !== NEVER;
    if (wakeAt < this.#timerAt || IS_PAGE || (keepsProcessAlive && this.#isTimerUnrefed)) {
      clearTimeout(this.#timer);
      this.#timerAt = Math.max(wakeAt, now);
      this.#isTimerUnrefed = false;
      this.#timer = setTimeout(
        () => {
          const firedAt = this.#readClock();
          this.#timerAt = NEVER;
          this.#step(firedAt);
        },
        Math.min(Math.max(Math.ceil(wakeAt - now), 0), CLOCK_CHECK_MS),
      );
    }
    if (!keepsProcessAlive && this.#timer !== undefined) {
      this.#isTimerUnrefed = true;
      unref(this.#timer);
    }
  }

  /**
   * Keeps a background tab renewing. Once five timers have each been set by the previous one, as the clock checks between two renewals are,
   * a browser delays the next by up to a minute. This timer is set by the response to the last renewal, and the checks leave it alone.
   */
  #setPageTimer(dueAt: number, now: number): void {
    if (dueAt === this.#pageTimerAt) return;
    clearTimeout(this.#pageTimer);
    this.#pageTimerAt = dueAt;
    if (dueAt !== NEVER) this.#pageTimer = setBackgroundTimeout(() => this.#step(), Math.ceil(dueAt - now));
  }

  #finish(): void {
    clearTimeout(this.#timer);
    clearTimeout(this.#pageTimer);
    if (this.#onPageHide !== undefined) page.removeEventListener?.("pagehide", this.#onPageHide);
    const listeners = this.#finishListeners;
    this.#finishListeners = undefined;
    if (listeners !== undefined) for (const listener of listeners) listener();
  }
}

function nextRound(now: number): number {
  return (Math.floor(now / RELEASE_ROUND_MS) + 1) * RELEASE_ROUND_MS;
}
