// The TypeScript client's driver of the transport suite. ../../README.md has the protocol.

import { createInterface } from "node:readline";
import { ClusterError, Locks } from "leasehold";

/** The longest delay that a timer of Node.js supports. */
const LONGEST_MS = 2 ** 31 - 1;

/** @type {Map<string, import("leasehold").Lock>} */
const handles = new Map();
/** @type {Set<string>} */
const released = new Set();
/** @type {string | undefined} */
let nodes;
/** @type {Locks | undefined} */
let locks;

/** @type {(handle: string, event: string, text?: unknown) => void} */
const report = (handle, event, text = "") => console.log(`${handle} ${event} ${text}`.replaceAll("\n", " "));

/** @param {string} handle */
function lockOf(handle) {
  const lock = handles.get(handle);
  if (lock === undefined) throw new Error(`unknown handle ${handle}`);
  return lock;
}

/** @param {string} wait */
function limit(wait) {
  if (wait === "forever") return {};
  if (wait === "0") return { ifAvailable: true };
  return { signal: AbortSignal.timeout(wait === "longest" ? LONGEST_MS : Number(wait)) };
}

/** @param {string[]} words */
async function acquire([handle = "", name = "", ttlMs = "", wait = ""]) {
  try {
    locks ??= new Locks(nodes);
    const lock = await locks.acquire(name, { ttlMs: Number(ttlMs), ...limit(wait) });
    if (lock === null) return report(handle, "busy");
    handles.set(handle, lock);
    report(handle, "held", lock.token);
    lock.signal.addEventListener("abort", () => released.has(handle) || report(handle, "lost", lock.signal.reason));
  } catch (error) {
    if (error instanceof ClusterError) report(handle, error.reason === "unreachable" ? "unavailable" : "rejected", error);
    else report(handle, error instanceof Error && error.name === "TimeoutError" ? "busy" : "error", error);
  }
}

/** @param {string} handle */
function check(handle) {
  const lock = lockOf(handle);
  try {
    lock.check();
    report(handle, "valid");
  } catch {
    report(handle, "invalid");
  }
}

/** @type {(client: Locks, name: string) => Promise<void>} */
async function watch(client, name) {
  const events = await client.watch(name);
  void client.watchLeader(name).then(async (leaders) => {
    for await (const leader of leaders) if (leader) report("leaders", "leader", leader.token);
  });
  for await (const { type } of events) report("events", type === "gap" ? "gap" : "change");
}

report("driver", "ready");
for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...words] = line.split(" ");
  const rest = words.join(" ");
  switch (command) {
    case "nodes":
      [nodes, locks] = [rest, undefined];
      break;
    case "acquire":
      void acquire(words);
      break;
    case "check":
      check(rest);
      break;
    case "release":
      released.add(rest);
      void lockOf(rest)
        .release()
        .then(() => report(rest, "released"));
      break;
    case "background":
      released.add(rest);
      lockOf(rest).releaseInBackground();
      report(rest, "returned");
      break;
    case "watch":
      if (locks) void watch(locks, rest);
      break;
    case "close":
      void locks?.close().then(() => report("driver", "closed"));
      break;
    default:
      throw new Error(`unknown command ${command}`);
  }
}
