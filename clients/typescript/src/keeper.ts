import type { Clock } from "./clock.js";
import type { Hold, Send, State } from "./hold.js";
import { clearTimeout, monotonic, setTimeout } from "./runtime.js";
import type { Post } from "./transport.js";
import { FIRST, Waits } from "./waits.js";

/** The timers of a machine stand still while it sleeps. So a holder looks at the clock at least as often as this. */
const LOOK_MS = 1_000;

/**
 * For so long a program stays alive until the cluster knows that it needs no lock any more. After that it tries once in each
 * such time, all locks at the same moment, and waits for half of it. So there are moments without an open request, in which a
 * program can end that has nothing else to do.
 */
const ROUND_MS = 5_000;

/** Those of this program. */
const waits = new Waits();

/** What tells a web page that it is being closed or left. Others have no such thing, or never hear of it. */
interface Page {
  addEventListener?(type: "pagehide", listener: () => void): void;
  removeEventListener?(type: "pagehide", listener: () => void): void;
}
const page = globalThis as Page;

/** Runs a hold: sends what it says, tells it what comes back, and wakes it up in time. */
export class Keeper {
  /** The first state that is not `waiting`. */
  readonly settled: Promise<State>;
  /** Nothing is left to do: the cluster knows that the hold has ended, or has ended it by itself. */
  readonly over: Promise<void>;
  /** Called when the locks are lost, before anything else runs. */
  onLoss: () => void = () => {};

  readonly #hold: Hold;
  readonly #nodes: readonly string[];
  /** Names what it waits for. */
  readonly #locks: string;
  /** Whether it is among those of this program that wait for their locks, as a node has said. */
  #isQueued = false;
  #beganAt = 0;
  readonly #clock: Clock;
  readonly #post: Post;
  readonly #open = new Map<number, AbortController>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #told: State["is"] = "waiting";
  /** When the program need no longer stay alive for this, by {@link monotonic}. */
  #staysUntil = Number.POSITIVE_INFINITY;
  #settle: (state: State) => void = () => {};
  #finish: () => void = () => {};

  constructor(hold: Hold, nodes: readonly string[], clock: Clock, post: Post) {
    this.#hold = hold;
    this.#nodes = nodes;
    this.#locks = JSON.stringify([[...nodes].sort(), hold.wanted]);
    this.#clock = clock;
    this.#post = post;
    this.settled = new Promise((resolve) => {
      this.#settle = resolve;
    });
    this.over = new Promise((resolve) => {
      this.#finish = resolve;
    });
    page.addEventListener?.("pagehide", this.#leavePage);
    this.#step();
  }

  /** How it stands at this moment. */
  get state(): State {
    const { state } = this.#hold;
    if (state.is === "held" && this.#clock.now() >= state.until) this.#step();
    return this.#hold.state;
  }

  /** For how long the locks are held if nothing more is heard of them. */
  get leftMs(): number {
    const { state } = this;
    return state.is === "held" ? state.until - this.#clock.now() : 0;
  }

  /** The node that answered last. */
  get node(): string {
    return this.#nodes[this.#hold.node] ?? "";
  }

  /** Whether a node has confirmed that the hold is queued. */
  get isQueued(): boolean {
    return this.#isQueued;
  }

  /** What is wrong with the nodes, if anything. */
  get problem(): string {
    const { problem } = this.#hold;
    return problem ? `${this.#nodes[problem.node]}: ${problem.why}` : "";
  }

  /** Whether the cluster may still know the hold, although it has ended here. */
  get mayRemain(): boolean {
    return this.#hold.mayRemain;
  }

  release(): void {
    this.#hold.release(this.#clock.now());
    this.#step();
  }

  timeOut(): void {
    this.#hold.timeOut(this.#clock.now());
    this.#step();
  }

  readonly #leavePage = (): void => {
    this.#hold.abandon(this.#clock.now(), "the page was closed");
    this.#step();
  };

  #step(isRound = false): void {
    const now = this.#clock.now();
    this.#hold.look(now);
    this.#tell();
    this.#setBounds();
    const isBehind = monotonic() >= this.#staysUntil;
    if (!isBehind || isRound) for (let send = this.#hold.next(now); send; send = this.#hold.next(now)) void this.#send(send);
    if (this.#hold.state.is !== "waiting" || this.#isQueued) waits.hasAsked(this, this.#hold.state.is === "failed");
    for (const [number, open] of this.#open) if (!this.#hold.counts(number)) open.abort();
    clearTimeout(this.#timer);
    if (this.#hold.isOver) {
      page.removeEventListener?.("pagehide", this.#leavePage);
      this.#finish();
      return;
    }
    const pause = isBehind ? ROUND_MS - (monotonic() % ROUND_MS) : Math.min(Math.ceil(this.#hold.wakeAt - now), LOOK_MS);
    this.#timer = setTimeout(() => this.#step(isBehind), pause);
    // The requests keep a program alive, but not the pauses between them.
    if (this.#staysUntil < Number.POSITIVE_INFINITY) unref(this.#timer);
  }

  /** @internal */
  wake(): void {
    queueMicrotask(() => this.#step());
  }

  #setBounds(): void {
    if (this.#hold.state.is !== "waiting") this.#hold.mayLinger = waits.hasRoomForHeld;
    else if (this.#isQueued) this.#hold.mayLinger = waits.hasRoom(this.#locks, this);
    else this.#hold.mayBegin = waits.admits(this);
  }

  #tell(): void {
    const { state } = this.#hold;
    if (state.is === this.#told) return;
    waits.leave(this.#locks, this);
    this.#told = state.is;
    if (state.is !== "held") this.#staysUntil = Math.min(this.#staysUntil, monotonic() + ROUND_MS);
    if (state.is === "lost") this.onLoss();
    this.#settle(state);
  }

  /** The first answer says that the hold is in the queue. */
  #enterQueue(number: number): void {
    if (this.#isQueued || this.#hold.state.is !== "waiting" || this.#hold.problem) return;
    this.#isQueued = true;
    const ahead = number === 1 ? this.#hold.ahead : FIRST;
    waits.enter(this.#locks, { hold: this, ahead, answeredAt: this.#clock.now() }, this.#beganAt);
  }

  async #send({ number, node, path, body, waitMs }: Send): Promise<void> {
    const open = new AbortController();
    this.#open.set(number, open);
    if (waitMs > 0) waits.requests += 1;
    const outlivesPage = path === "/v1/release";
    if (number === 1) this.#beganAt = this.#clock.now();
    const leftMs = this.#staysUntil - monotonic();
    const cut = outlivesPage ? setTimeout(() => open.abort(), leftMs > 0 ? leftMs : ROUND_MS / 2) : undefined;
    try {
      const url = `${this.#nodes[node]}${path}`;
      const answer = await this.#post({ url, body: JSON.stringify(body), signal: open.signal, outlivesPage });
      this.#hold.answered(number, answer, this.#clock.now());
      this.#enterQueue(number);
    } catch (error) {
      this.#hold.failed(number, inWords(error), this.#clock.now());
    }
    clearTimeout(cut);
    if (waitMs > 0) waits.requests -= 1;
    this.#open.delete(number);
    this.#step();
  }
}

/** Lets the program end before the timer does, where timers have that. */
function unref(timer: ReturnType<typeof setTimeout>): void {
  (timer as { unref?(): void }).unref?.();
}

/** What `fetch` says itself is the same for all troubles; the cause is what helps. */
function inWords(error: unknown): string {
  const { cause, code, message } = error as { cause?: { code?: string; message?: string }; code?: string; message?: string };
  if (code === "EPROTO") return "TLS handshake failed; if this node does not use TLS, use an http:// address";
  return cause?.message || cause?.code || message || String(error);
}
