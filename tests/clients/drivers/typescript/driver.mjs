// The TypeScript driver of the client suite. ../../README.md has the protocol.

import assert from "node:assert";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { ClusterError, FakeLocks, Locks } from "leasehold";
import { Load } from "./load.mjs";
import { Shutdown } from "./shutdown.mjs";

/** @import { Lock, Locker, LockOptions, LockReport, Wanted, Watch } from "leasehold" */

/** The longest delay that a timer of Node.js supports. */
const LONGEST_MS = 2 ** 31 - 1;
/** @type {Record<string, string>} */
const ERRORS = { TimeoutError: "busy", AbortError: "cancelled", DeadlockError: "deadlock", LockLostError: "lost" };
/** @type {Record<string, string>} */
const NUMBERS = { min_hold: "minHoldMs", max_hold: "maxHoldMs", at_least: "atLeastMs", lock_delay: "lockDelayMs", priority: "priority" };
const LEADER_TTL_MS = 600_000;
const POLL_INTERVAL_MS = 20;
const THROWN = new Error("the work failed");

/** @type {(handle: string, event: string, text?: unknown) => void} */
const report = (handle, event, text = "") => console.log(`${handle} ${event} ${text}`.replaceAll("\n", " "));
const shutdown = new Shutdown((event) => report("orderly", event));

/** @type {Map<string, Client>} The client that last requested each lock. A `FakeLocks` is one client, so all share its hook. */
const requesters = new Map();
const fake = process.env.DRIVER_FAKE ? new FakeLocks({ owner: "driver", onLock: (r) => requesters.get(r.name)?.onLock(r) }) : undefined;

class Client {
  /** @type {Locks | undefined} */
  #locks = fake;
  /** @type {Map<string, Locker>} */
  #tasks = new Map();

  /** @param {{ nodes?: string }} options */
  constructor(name = "driver", hook = "none", options = {}) {
    this.name = name;
    this.hook = hook;
    this.options = options;
  }

  get locks() {
    this.#locks ??= new Locks({ ...this.options, owner: this.name, ...(this.hook !== "none" && { onLock: (r) => this.onLock(r) }) });
    return this.#locks;
  }

  /** @param {string | undefined} task */
  locker(task) {
    if (task === undefined) return this.locks;
    const locker = this.#tasks.get(task) ?? this.locks.reentrant();
    this.#tasks.set(task, locker);
    return locker;
  }

  /** @param {LockReport} lockReport */
  onLock({ outcome, name }) {
    if (this.hook === "log") report(`${this.name}-reports`, outcome, name);
    if (this.hook === "throw") throw new Error("a broken hook");
    return this.hook === "block" ? new Promise(() => {}) : undefined;
  }
}

/** An acquire and its lock, a read, a watch, or a load. */
class Handle {
  stop = new AbortController();
  load = new Load();
  isReleased = false;
  /** @type {Lock | undefined} */
  granted;
  /** @type {((how: string) => void) | undefined} */
  finish;

  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  get lock() {
    return this.granted ?? assert.fail(`${this.name} has no lock`);
  }

  /** @type {(event: string, text?: unknown) => void} */
  report = (event, text) => report(this.name, event, text);

  /** @type {(client: Client, words: string[]) => [Locker, Wanted[], LockOptions]} */
  parse(client, [locks = "", ttlMs, wait, ...words]) {
    const wanted = locks.split(",").map((lock) => {
      const [word = "", mode] = lock.split(":");
      const [name, [permits, limit]] = [decodeURIComponent(word), mode?.split("/").map(Number) ?? []];
      if (fake) requesters.set(name, client);
      return mode === undefined ? name : mode === "shared" ? { name, mode: /** @type {const} */ ("shared") } : { name, permits, limit };
    });
    const pairs = words.map((word) => word.split("="));
    const { task, ...options } = Object.fromEntries(
      pairs.map(([key = "", value = ""]) => (key in NUMBERS ? [NUMBERS[key], Number(value)] : [key, decodeURIComponent(value)])),
    );
    if (wait !== "forever" && wait !== "0") {
      const timeout = AbortSignal.timeout(wait === "longest" ? LONGEST_MS : Number(wait));
      timeout.addEventListener("abort", () => this.stop.abort(timeout.reason));
    }
    const ifAvailable = wait === "0";
    return [client.locker(task), wanted, { ...options, ttlMs: Number(ttlMs) || undefined, ifAvailable, signal: this.stop.signal }];
  }

  /** @param {Lock | null} lock */
  reportGrant(lock) {
    if (lock === null) return this.report("busy");
    this.granted = lock;
    this.report("held", [lock.token, ...lock.slots].join(" "));
    // A loss that the release reveals is reported as its result.
    this.reportLoss(() => !this.isReleased);
  }

  reportLoss(isWanted = () => true) {
    const { signal } = this.lock;
    if (signal.aborted) this.report("lost", signal.reason);
    else signal.addEventListener("abort", () => isWanted() && this.report("lost", signal.reason));
  }

  /** @param {Error} error */
  reportError(error) {
    const kind = error instanceof ClusterError ? (error.reason === "unreachable" ? "unavailable" : "rejected") : ERRORS[error.name];
    if (this.finish === undefined) this.report(kind ?? "error", error);
    else this.report("done", error === THROWN ? "threw" : (kind ?? error));
  }

  /** @type {<T>(watch: Watch<T>, describe: (item: T) => [string, string?]) => Promise<void>} */
  async follow(watch, describe) {
    this.stop.signal.addEventListener("abort", () => watch.close());
    this.report("started");
    for await (const item of watch) this.report(...describe(item));
    this.report("ended");
  }

  /** @type {(locks: Locks, name: string) => Promise<void>} */
  lead(locks, name) {
    const { signal } = shutdown;
    const leading = locks.request(name, { ttlMs: LEADER_TTL_MS, signal }, async (lock) => {
      this.reportGrant(lock);
      if (!signal.aborted) await once(signal, "abort");
      this.report("stopped", this.lock.token);
    });
    return shutdown.waitFor(leading);
  }

  /** @param {string} file */
  startWorker(file) {
    const work = async () => {
      while (!existsSync(file)) await setTimeout(POLL_INTERVAL_MS);
      this.report("worked");
    };
    return shutdown.waitFor(work());
  }

  /** @type {(client: Client, command: string, words: string[]) => Promise<void>} */
  async execute(client, command, words) {
    const subject = decodeURIComponent(words[0] ?? "");
    switch (command) {
      case "acquire": {
        const [locker, wanted, options] = this.parse(client, words);
        return this.reportGrant(await locker.acquire(wanted, options));
      }
      case "run": {
        const [locker, wanted, options] = this.parse(client, words);
        await locker.request(wanted, options, async (lock) => {
          this.reportGrant(lock);
          if (lock && (await new Promise((finish) => Object.assign(this, { finish }))) === "throw") throw THROWN;
        });
        return this.granted && this.report("done", "ok");
      }
      case "lead":
        return this.lead(client.locks, subject);
      case "exit-hook":
        shutdown.addHook(() => client.locks.acquire(subject, { signal: shutdown.signal }).catch((e) => this.report("hook-ended", e)));
        return this.lead(client.locks, subject).catch(() => {});
      case "spawn": {
        const [, ttlMs, file = "-"] = words;
        const lock = await client.locks.acquire(subject, { ttlMs: Number(ttlMs) });
        if (file !== "-") void this.startWorker(file);
        return this.reportGrant(lock);
      }
      case "delegate": {
        const [, ttlMs, file = ""] = words;
        return client.locks.request(subject, { ttlMs: Number(ttlMs), signal: shutdown.signal }, (lock) => {
          const worker = this.startWorker(file);
          this.reportGrant(lock);
          return worker;
        });
      }
      case "finish":
        this.isReleased = true;
        return this.finish?.(subject);
      case "cancel":
        this.load.isStopping = true;
        return this.stop.abort();
      case "check":
        try {
          this.lock.check();
          return this.report("valid");
        } catch {
          return this.report("invalid");
        }
      case "token":
        return this.report("token", String(this.lock.token));
      case "await-loss":
        return this.reportLoss();
      case "release":
        this.isReleased = true;
        await this.lock.release();
        return this.report("released", this.lock.signal.aborted ? "lost" : "ok");
      case "background":
        this.isReleased = true;
        this.lock.releaseInBackground();
        return this.report("returned");
      case "lose":
        fake?.lose(subject);
        return this.report("done");
      case "get": {
        const info = await client.locks.get(subject);
        const holders = info.holders.map(({ owner, token, mode, slot, slots = [], value, metadata }) => ({
          owner,
          token,
          mode,
          slot,
          slots,
          value,
          metadata,
        }));
        const reservations = info.reservations.map(({ token, slot, slots = [] }) => ({ token, slot, slots }));
        const result = { holders, reservations, waiters: info.waiterCount, is_free: info.isFree };
        const text = JSON.stringify(result, (_, value) => (typeof value === "bigint" ? String(value) : (value ?? null)));
        return this.report("result", text);
      }
      case "list":
        return this.report("result", JSON.stringify((await client.locks.list(subject)).map(({ name }) => name)));
      case "watch":
      case "watch-prefix": {
        const events = await client.locks[command === "watch" ? "watch" : "watchPrefix"](subject);
        return this.follow(events, (event) =>
          event.type === "gap" ? ["gap"] : ["event", `${event.type} ${event.name} ${event.token ?? 0}`],
        );
      }
      case "watch-leader":
        return this.follow(await client.locks.watchLeader(subject), (one) => ["leader", one ? `${one.token} ${one.value}` : "none"]);
      case "load":
        await this.load.run(words);
        return this.report("ended");
      case "count":
        return this.report("cycles", `${this.load.cycles} ${process.hrtime.bigint()}`);
      default:
        throw new Error(`unknown command ${command}`);
    }
  }
}

let client = new Client();
const clients = new Map([[client.name, client]]);
/** @type {Map<string, Handle>} */
const handles = new Map();

report("driver", "ready");
for await (const line of createInterface({ input: process.stdin })) {
  const [command = "", name = "", ...words] = line.split(" ");
  if (command === "client") {
    client = clients.get(name) ?? new Client(name, words[0]);
  } else if (command === "nodes") {
    client = new Client(client.name, client.hook, { nodes: [name, ...words].join(" ") });
  } else if (command === "close") {
    const closing = client;
    void closing.locks.close().then(() => report(closing.name, "closed"));
  } else if (command === "orderly") {
    shutdown.enable();
  } else if (command === "exit") {
    await shutdown.exit();
  } else {
    const handle = handles.get(name) ?? new Handle(name);
    handles.set(name, handle);
    handle.execute(client, command, words).catch((error) => handle.reportError(error));
  }
  clients.set(client.name, client);
}
if (shutdown.isOrderly) await shutdown.exit();
