import type { Worker } from "node:worker_threads";

import { IS_NODE, monotonic, setBackgroundTimeout, wall } from "../common/runtime.js";
import { Mailbox } from "./mailbox.js";
import type { Message } from "./messages.js";
import { THREAD_CODE } from "./thread-code.js";

/** The thread is stopped after one to two such intervals without a held lock. That frees its memory and all mailboxes. */
const IDLE_CHECK_MS = 60_000;
const MAILBOX_CAPACITY_MIN = 512;

/**
 * The worker thread that renews locks while the event loop is blocked. All clients of a thread share it. It does not keep the process
 * alive, and the runtime ends it together with the thread that has started it.
 */
export class StandbyThread {
  static #running: StandbyThread | undefined;
  static #isUnsupported = false;

  readonly #worker: Worker;
  /** The unused mailboxes, by capacity. */
  readonly #spares = new Map<number, Mailbox[]>();
  #usedCount = 0;
  #wasUsedSinceCheck = false;

  /** Returns the thread, and starts it if necessary. Returns undefined if the runtime has no worker threads, or denies them. */
  static get(): StandbyThread | undefined {
    if (StandbyThread.#running !== undefined || StandbyThread.#isUnsupported) return StandbyThread.#running;
    try {
      StandbyThread.#running = new StandbyThread();
    } catch {
      StandbyThread.#isUnsupported = true;
    }
    return StandbyThread.#running;
  }

  private constructor() {
    const firstMailbox = Mailbox.allocate(MAILBOX_CAPACITY_MIN);
    this.#worker = startWorker();
    this.#sparesOf(firstMailbox.capacity).push(this.#register(firstMailbox));
    setBackgroundTimeout(() => this.#stopIfIdle(), IDLE_CHECK_MS);
  }

  /** The message is delivered even if this thread blocks next, and even if the standby thread is still starting. */
  post(message: Message): void {
    this.#worker.postMessage(message);
  }

  /** Returns an empty mailbox for an order of at least `bytes`. The thread keeps running until the mailbox is returned. */
  takeMailbox(bytes: number): Mailbox {
    let capacity = MAILBOX_CAPACITY_MIN;
    while (capacity < bytes) capacity *= 2;
    this.#usedCount += 1;
    this.#wasUsedSinceCheck = true;
    return this.#sparesOf(capacity).pop() ?? this.#register(Mailbox.allocate(capacity));
  }

  returnMailbox(mailbox: Mailbox): void {
    mailbox.clear();
    this.#usedCount -= 1;
    this.#sparesOf(mailbox.capacity).push(mailbox);
  }

  #register(mailbox: Mailbox): Mailbox {
    this.post({ kind: "mailbox", memory: mailbox.memory });
    return mailbox;
  }

  #sparesOf(capacity: number): Mailbox[] {
    let spares = this.#spares.get(capacity);
    if (spares === undefined) {
      spares = [];
      this.#spares.set(capacity, spares);
    }
    return spares;
  }

  #stopIfIdle(): void {
    if (this.#usedCount > 0 || this.#wasUsedSinceCheck) {
      this.#wasUsedSinceCheck = this.#usedCount > 0;
      setBackgroundTimeout(() => this.#stopIfIdle(), IDLE_CHECK_MS);
      return;
    }
    StandbyThread.#running = undefined;
    void this.#worker.terminate();
  }
}

/** Starts the thread from a string, because a bundle has no file with only this package's code. */
function startWorker(): Worker {
  // Browser bundlers would try to resolve an `import` of this module.
  const { Worker } = process.getBuiltinModule("node:worker_threads");
  const worker = new Worker(THREAD_CODE, {
    eval: true,
    name: "leasehold",
    workerData: { monotonic: monotonic(), wall: wall() },
    // The thread must not inherit the options that preload the application's modules. Deno would prompt before reading the environment.
    execArgv: [],
    env: IS_NODE ? { ...process.env, NODE_OPTIONS: "" } : {},
    // The thread prints nothing. By default, its output would be piped to that of the process.
    stdout: true,
    stderr: true,
  });
  worker.on("error", (error) => {
    console.warn("leasehold: the renewal thread failed, so work that blocks the event loop for a lock's TTL loses that lock:", error);
  });
  worker.unref();
  return worker;
}
