// Tests for node failures, pauses and suspends. To avoid flakiness, they wait for a condition and then check the lock's holder instead of
// measuring elapsed time.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";

import { Clock } from "../src/clock.js";
import { Hold } from "../src/hold.js";
import { LockLostError, Locks } from "../src/index.js";
import { MultiMap } from "../src/multi-map.js";
import { createStartSlots, Renewer } from "../src/renewer.js";
import { resolveSettings } from "../src/settings.js";
import { errorForState } from "../src/state-error.js";
import { Transport } from "../src/transport.js";
import { WaitReporter } from "../src/wait-reporter.js";
import { type Behavior, FakeCluster } from "./fake-cluster.js";

/** The built client, relative to the compiled tests. */
const CLIENT_URL = new URL("../../dist/esm/index.js", import.meta.url);
/** Acquires three locks, and releases them when stdin closes. */
const RELEASE_ON_EOF_SCRIPT = `import { locks } from "${CLIENT_URL}";
const held = await Promise.all(["orders", "stock", "prices"].map((name) => locks.acquire(name, { ttlMs: 15_000 })));
for await (const _ of process.stdin);
await Promise.all(held.map((lock) => lock.release()));`;

/** Mocks the timers and clocks, then holds a lock until stdin closes. */
const FROZEN_TIME_SCRIPT = `import { locks } from "${CLIENT_URL}";
globalThis.setTimeout = Date.now = performance.now = () => 0;
const lock = await locks.acquire("orders", { ttlMs: 6_000 });
for await (const _ of process.stdin);
lock.check();
await lock.release();`;

/** Starts a hold on a clock that `suspend` advances, to simulate a system suspend. */
async function startRenewer(address: string): Promise<{ renewer: Renewer; suspend: (ms: number) => void }> {
  let suspendedMs = 0;
  const clock = new Clock(() => ({ monotonic: performance.now(), wall: Date.now() + suspendedMs }));
  const transport = await Transport.create(resolveSettings({ nodes: address }));
  const context = {
    clock,
    transport,
    waitReporter: new WaitReporter(transport, undefined, () => {}),
    held: new MultiMap<Renewer>(),
    startSlots: createStartSlots(transport),
  };
  const hold = new Hold({ fields: { id: "1", locks: [{ name: "orders" }] }, ttlMs: 30_000, shouldWait: true }, 1, clock.now());
  const suspend = (ms: number) => {
    suspendedMs += ms;
  };
  return { renewer: new Renewer(hold, ["orders"], context, clock.now()), suspend };
}

test("a disconnected holder detects the loss before the next client acquires the lock", async () => {
  await using cluster = await FakeCluster.start(2);
  const [holderNode, other] = cluster.nodes;
  assert(holderNode && other);
  const lock = await new Locks({ nodes: holderNode.address }).acquire("orders", { ttlMs: 600 });
  const next = new Locks({ nodes: other.address }).acquire("orders");
  await holderNode.stop();
  const successor = await next;
  assert.equal(lock.signal.aborted, true);
  assert(lock.signal.reason instanceof LockLostError);
  assert.match(lock.signal.reason.message, /not renewed in time/);
  assert(successor.token > lock.token);
  await successor.release();
});

describe("a held lock survives failover to another node", { concurrency: true }, () => {
  for (const behavior of ["hangs", "disconnects", "has no leader", "serves HTML"] satisfies Behavior[]) {
    test(`from a node that ${behavior}`, async () => {
      await using cluster = await FakeCluster.start(2);
      await using lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 12_000 });
      const [used, other] = [...cluster.nodes].sort((a, b) => b.requests.length - a.requests.length);
      assert(used && other);
      used.behavior = behavior;
      // A second renewal on the other node proves that the first one succeeded.
      await cluster.waitUntil(() => other.requests.length === 2);
      lock.check();
      assert.equal(cluster.holder("orders")?.token, String(lock.token));
    });
  }
});

test("expiry is detected synchronously after the event loop was blocked", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 300 });
  const { signal } = lock;
  let hasNotified = false;
  signal.addEventListener("abort", () => {
    hasNotified = true;
  });
  const end = performance.now() + 301;
  while (performance.now() < end);
  assert.equal(signal.aborted, true);
  assert.equal(hasNotified, true);
  assert.throws(() => signal.throwIfAborted(), { name: "LockLostError", reason: "expired" });
  assert.throws(() => lock.check(), { name: "LockLostError", reason: "expired" });
});

test("a lock is renewed while timers and clocks are mocked", async () => {
  await using cluster = await FakeCluster.start(1);
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, ["--input-type=module", "-e", FROZEN_TIME_SCRIPT], {
    env,
    stdio: ["pipe", "inherit", "inherit"],
  });
  // The third request depends on a timer.
  await cluster.waitUntil(() => (cluster.nodes[0]?.requests.length ?? 0) >= 3);
  program.stdin.end();
  assert.deepEqual(await once(program, "exit"), [0, null]);
});

test("expiry during a system suspend is reported without polling", async () => {
  await using cluster = await FakeCluster.start(1);
  const { renewer, suspend } = await startRenewer(cluster.nodes[0]?.address ?? "");
  assert.equal((await renewer.settled).kind, "held");
  const lost = new Promise<void>((resolve) => {
    renewer.onLoss = resolve;
  });
  suspend(60_000);
  await lost;
  await renewer.finished;
  assert.equal(cluster.holder("orders"), undefined);
});

test("a waiter whose queue position expires is queued again", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const lock = await locks.acquire("orders");
  const waiting = locks.acquire("orders");
  await cluster.waitUntil(() => cluster.holds.size === 2);
  const [, waiter] = cluster.holds.values();
  Object.assign(waiter ?? {}, { state: "lost", reason: "expired" });
  await cluster.waitUntil(() => cluster.holds.size === 3);
  await lock.release();
  await (await waiting).release();
});

test("the unreachable error includes the address and the cause", async () => {
  await using cluster = await FakeCluster.start(1);
  const address = cluster.nodes[0]?.address ?? "";
  await cluster.nodes[0]?.stop();
  const { renewer, suspend } = await startRenewer(address);
  await cluster.waitUntil(() => renewer.failure !== "");
  suspend(10_000);
  const { message } = errorForState(await renewer.settled, ["orders"], renewer.failure);
  assert.match(message, new RegExp(`^cannot acquire orders: no node is available \\(http://${address}: .*ECONNREFUSED`));
});

test("an expiry is attributed to a node only if the client was not paused", () => {
  const messageAfterFailure = (failedAt: number) => {
    const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait: true }, 1, 0);
    const text = '{"state": "held", "ttl_ms": 30000, "locks": [{"name": "orders", "token": "1"}]}';
    hold.onResponse(hold.next(0)?.number ?? 0, { status: 200, text }, 0);
    hold.onFailure(hold.next(1_000)?.number ?? 0, "ECONNRESET", failedAt);
    hold.checkDeadlines(60_000);
    return errorForState(hold.state, ["orders"], hold.failure?.detail ?? "").message;
  };
  assert.equal(messageAfterFailure(2_000), "lost orders: the lease was not renewed in time (ECONNRESET)");
  for (const late of [29_900, 60_000]) assert.match(messageAfterFailure(late), /may have been paused/);
});

test("a late error response takes priority over connection errors", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait: true }, 2, 0);
  const [first, second] = [hold.next(0), hold.next(3_000)];
  assert(first && second);
  hold.onFailure(second.number, "ECONNREFUSED", 3_000);
  assert.equal(hold.failure?.detail, "request timed out");
  hold.onResponse(first.number, { status: 503, text: '{"reason": "NO_LEADER", "message": "no majority"}' }, 5_000);
  hold.checkDeadlines(13_000);
  const { message } = errorForState(hold.state, ["orders"], hold.failure?.detail ?? "");
  assert.equal(message, "cannot acquire orders: no node is available (HTTP 503, no majority)");
});

test("a try-lock fails as unreachable sooner than a blocking acquire", () => {
  const failureTimes = [true, false].map((shouldWait) => {
    const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait }, 1, 0);
    let now = 0;
    for (hold.next(now); hold.state.kind === "waiting"; hold.next(now)) now = hold.wakeAt;
    assert.equal(hold.state.kind, "failed");
    return now;
  });
  // Both times include the first request's timeout of 2,500 ms.
  assert.deepEqual(failureTimes, [12_500, 5_000]);
});

test("a deadlock error lists the waits in the cycle", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait: true }, 1, 0);
  const waiters = [
    { session: "0000000000000000", actor: "5e1f/w1", owner: "ann@web-1:7", waits_for: "orders" },
    { session: "0000000000000a02", actor: null, owner: "bob", waits_for: "stock" },
  ];
  const text = JSON.stringify({ state: "refused", reason: "deadlock", cycle: waiters });
  hold.onResponse(hold.next(0)?.number ?? 0, { status: 200, text }, 0);
  const { message } = errorForState(hold.state, ["orders"], "");
  assert.equal(message, "waiting for orders would deadlock: ann@web-1:7 in w1 waits for orders, bob waits for stock");
});

test("release returns even if no node is reachable", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 600 });
  await cluster.nodes[0]?.stop();
  await lock.release();
  assert.equal(lock.signal.aborted, false);
});

test("a process exits before its locks expire if its releases get no response", async () => {
  await using cluster = await FakeCluster.start(3);
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, ["--input-type=module", "-e", RELEASE_ON_EOF_SCRIPT], {
    env,
    stdio: ["pipe", "inherit", "inherit"],
  });
  await cluster.waitUntil(() => ["orders", "stock", "prices"].every((name) => cluster.holder(name)));
  for (const node of cluster.nodes) node.behavior = "hangs";
  program.stdin.end();
  assert.deepEqual(await once(program, "exit"), [0, null]);
  await cluster.waitForChange(0);
  assert(cluster.holder("orders"));
});
