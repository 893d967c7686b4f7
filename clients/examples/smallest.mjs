// A minimal lock client that uses only the standard library and follows the steps in docs/reference/http.md.

import { setTimeout as sleep } from "node:timers/promises";

const NODES = (process.env.LEASEHOLD_HTTP ?? "127.0.0.1:7402").split(",");
const TTL = 30_000;

let suspended = 0;
let wallOffset = Date.now() - performance.now();

/** Monotonic time in ms, including suspend: forward jumps of the wall clock are added to it. */
function clock() {
  const gain = Date.now() - performance.now() - wallOffset;
  if (gain > 50) suspended += gain; // smaller gains are jitter between the two clock readings
  if (gain > 50 || gain < 0) wallOffset += gain;
  return performance.now() + suspended;
}

/** Returns the response body. If the node fails, switches to the next one and returns undefined so that the caller retries. */
async function post(path, body, timeout = 5_000) {
  const headers = { "content-type": "application/json" };
  const request = { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeout) };
  const response = await fetch(`http://${NODES[0]}${path}`, request).catch(() => undefined);
  const result = await response?.json().catch(() => undefined);
  if (result && [400, 401, 403, 405, 409, 413, 415, 429].includes(response.status)) throw new Error(result.message);
  if (result && response.status === 200) return result;
  NODES.push(NODES.shift());
  await sleep(100);
}

/** Runs `work` under the lock. It must not block the event loop. Check `isHeld` before each write, and send the token with it. */
async function withLock(name, work) {
  const request = { id: crypto.randomUUID(), lock: name, ttl_ms: TTL, wait_ms: 3_000 };
  const loss = new AbortController();
  let deadline = Number.NEGATIVE_INFINITY;
  const isHeld = () => clock() < deadline;

  /** Sends one hold request. The same request acquires the lock, keeps the queue position, renews, and detects a loss. */
  async function hold() {
    const sentAt = clock();
    const result = await post("/v1/hold", request, isHeld() ? Math.min(5_000, Math.ceil(deadline - sentAt)) : 5_000);
    if (result?.state === "lost" || result?.state === "refused") throw new Error(`the lock is ${result.state}: ${result.reason}`);
    if (request.token && !isHeld()) throw new Error("the lock was not renewed in time");
    if (result?.state !== "held") return;
    request.token = result.locks[0].token;
    deadline = Math.max(deadline, sentAt + result.ttl_ms);
  }

  async function renew() {
    while (true) await hold();
  }

  try {
    while (!isHeld()) await hold();
    renew().catch((error) => {
      deadline = Number.NEGATIVE_INFINITY;
      loss.abort(error);
    });
    return await work({ token: request.token, isHeld, signal: loss.signal });
  } finally {
    deadline = Number.NEGATIVE_INFINITY;
    for (const end = clock() + TTL; clock() < end;) if (await post("/v1/release", { id: request.id })) break;
  }
}

await withLock("orders", async (lock) => {
  console.log("working under fencing token", lock.token);
});
