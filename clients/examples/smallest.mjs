// Holds a lock with JavaScript alone, by the client rules in docs/http.md.

import { setTimeout as sleep } from "node:timers/promises";

const NODES = (process.env.LEASEHOLD_HTTP ?? "127.0.0.1:7402").split(",");
const TTL = 30_000;

let slept = 0;
let ahead = Date.now() - performance.now();

/** Goes on while the machine sleeps: the monotonic clock, and what the wall clock gains on it. */
function clock() {
  const gain = Date.now() - performance.now() - ahead;
  if (gain > 50) slept += gain; // less is no sleep: the two are never read at the same moment
  if (gain > 50 || gain < 0) ahead += gain;
  return performance.now() + slept;
}

/** The answer of a node. Undefined: there was none, and the next node is to get the same request. */
async function post(path, body, timeout = 5_000) {
  const headers = { "content-type": "application/json" };
  const request = { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeout) };
  const response = await fetch(`http://${NODES[0]}${path}`, request).catch(() => undefined);
  const answer = await response?.json().catch(() => undefined);
  if (answer && [400, 401, 403, 405, 409, 413, 415, 429].includes(response.status)) throw new Error(answer.message);
  if (answer && response.status === 200) return answer;
  NODES.push(NODES.shift());
  await sleep(100);
}

/** Calls `work` while it holds the lock. Ask `isHeld` before each write, and send the token with it. */
async function withLock(name, work) {
  const request = { id: crypto.randomUUID(), lock: name, ttl_ms: TTL, wait_ms: 3_000 };
  const loss = new AbortController();
  let until = Number.NEGATIVE_INFINITY;
  const isHeld = () => clock() < until;

  /** Takes the lock, keeps the place in the queue, renews, and hears of a loss. */
  async function hold() {
    const sent = clock();
    const answer = await post("/v1/hold", request, isHeld() ? Math.min(5_000, Math.ceil(until - sent)) : 5_000);
    if (answer?.state === "lost" || answer?.state === "refused") throw new Error(`the lock is ${answer.state}: ${answer.reason}`);
    if (request.token && !isHeld()) throw new Error("the lock was not renewed in time");
    if (answer?.state !== "held") return;
    request.token = answer.locks[0].token;
    until = Math.max(until, sent + answer.ttl_ms);
  }

  async function keep() {
    while (true) await hold();
  }

  try {
    while (!isHeld()) await hold();
    keep().catch((error) => {
      until = Number.NEGATIVE_INFINITY;
      loss.abort(error);
    });
    return await work({ token: request.token, isHeld, signal: loss.signal });
  } finally {
    until = Number.NEGATIVE_INFINITY;
    for (const end = clock() + TTL; clock() < end; ) if (await post("/v1/release", { id: request.id })) break;
  }
}

await withLock("orders", async (lock) => {
  console.log("working under fencing token", lock.token);
});
