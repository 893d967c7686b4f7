import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Lock, LockLostError, Locks } from "../src/index.js";
import { FakeCluster } from "./fake-cluster.js";

test("a lock is held during the callback, and released after it", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks(cluster.addresses.join());
  const result = await locks.request("orders", (lock) => {
    assert.equal(lock.name, "orders");
    assert.equal(lock.token, 1n);
    assert.equal(String(lock.token), cluster.holder("orders")?.token);
    lock.check();
    return "done";
  });
  assert.equal(result, "done");
  assert.equal(cluster.holder("orders"), undefined);
});

test("an error in the callback releases the lock and propagates", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const failing = locks.request("orders", () => Promise.reject(new Error("callback failed")));
  await assert.rejects(failing, { message: "callback failed" });
  assert.equal(cluster.holder("orders"), undefined);
});

test("waiters acquire the lock in FIFO order", async () => {
  await using cluster = await FakeCluster.start(2);
  const locks = new Locks({ nodes: cluster.addresses });
  const order: number[] = [];
  const work = (number: number) => (lock: Lock) => {
    lock.check();
    order.push(number);
  };
  const first = await locks.acquire("orders");
  const waiting: Promise<void>[] = [];
  for (const number of [1, 2, 3]) {
    waiting.push(locks.request("orders", work(number)));
    await cluster.waitUntil(() => cluster.holds.size === number + 1);
  }
  await first.release();
  await Promise.all(waiting);
  assert.deepEqual(order, [1, 2, 3]);
});

test("several locks are acquired in one request", async () => {
  await using cluster = await FakeCluster.start(1);
  await using lock = await new Locks({ nodes: cluster.addresses }).acquire(["orders", { name: "stock", mode: "shared" }]);
  assert.deepEqual(
    lock.grants.map(({ name }) => name),
    ["orders", "stock"],
  );
  assert.deepEqual(cluster.nodes[0]?.requests[0]?.locks, [{ name: "orders" }, { name: "stock", mode: "shared" }]);
});

test("ifAvailable returns null if the lock is held", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await using _lock = await locks.acquire("orders", { ifAvailable: true });
  assert.equal(await locks.acquire("orders", { ifAvailable: true }), null);
  assert.equal(await locks.request("orders", { ifAvailable: true }, (lock) => lock === null), true);
});

test("an aborted acquire rejects with the abort reason and leaves the queue", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await using _lock = await locks.acquire("orders");
  const controller = new AbortController();
  const waiting = locks.request("orders", { signal: controller.signal }, () => assert.fail("the lock was unexpectedly acquired"));
  await cluster.waitUntil(() => cluster.holds.size === 2);
  controller.abort(new Error("too slow"));
  await assert.rejects(waiting, { message: "too slow" });
  await cluster.waitUntil(() => [...cluster.holds.values()].every(({ state }) => state !== "waiting"));
  await assert.rejects(locks.acquire("orders", { signal: AbortSignal.abort() }), { name: "AbortError" });
});

test("many waits share a signal without a warning", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const warnings: Error[] = [];
  process.on("warning", (warning) => warnings.push(warning));
  await using _lock = await locks.acquire("orders");
  const stop = new AbortController();
  const waiting = Array.from({ length: 12 }, () =>
    assert.rejects(locks.acquire("orders", { signal: stop.signal }), { name: "AbortError" }),
  );
  await cluster.waitUntil(() => cluster.holds.size === 13);
  stop.abort();
  await Promise.all(waiting);
  assert.deepEqual(warnings, []);
});

test("the plain HTTP fallback limits the number of long polls", async () => {
  await using cluster = await FakeCluster.start(1);
  for (const node of cluster.nodes) node.upgrade = "rejects";
  const locks = new Locks({ nodes: cluster.addresses });
  const held = await Promise.all(Array.from({ length: 110 }, (_, number) => locks.acquire(`lock-${number}`, { ttlMs: 30_000 })));
  const shortPolls = () => cluster.nodes[0]?.requests.filter(({ token, wait_ms }) => token !== undefined && wait_ms === 0) ?? [];
  await cluster.waitUntil(() => shortPolls().length >= 10);
  for (const lock of held) lock.check();
  await Promise.all(held.map((lock) => lock.release()));
});

test("an acquire that is aborted while the node hangs is released later", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  node.behavior = "hangs";
  const controller = new AbortController();
  const waiting = new Locks({ nodes: cluster.addresses }).acquire("orders", { signal: controller.signal });
  await cluster.waitUntil(() => node.requests.length === 1);
  node.behavior = "responds";
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await cluster.waitUntil(() => cluster.holds.get(node.requests[0]?.id ?? "")?.reason === "released");
});

test("an actor gets a new client id while its release is unconfirmed", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  const locks = new Locks({ nodes: node.address });
  const acquireAs = async (actor: string, signal?: AbortSignal) => {
    await (await locks.acquire("orders", { actor, signal })).release();
    return node.requests.findLast((request) => request.actor === actor)?.client;
  };
  const [ann, bob] = [await acquireAs("ann"), await acquireAs("bob")];
  assert.equal(ann, bob);

  node.behavior = "hangs";
  const [controller, { length }] = [new AbortController(), node.requests];
  const waiting = acquireAs("ann", controller.signal);
  await cluster.waitUntil(() => node.requests.length > length);
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  node.behavior = "responds";
  assert.notEqual(await acquireAs("ann"), ann);
  assert.equal(await acquireAs("bob"), bob);
});

test("a timeout without any response is reported as unreachable", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  const locks = new Locks({ nodes: node.address });
  await using _lock = await locks.acquire("orders");
  const timeOut = async (requests: number) => {
    const stop = new AbortController();
    const waiting = locks.acquire("orders", { signal: stop.signal });
    await cluster.waitUntil(() => node.requests.length >= requests);
    stop.abort(new DOMException("too slow", "TimeoutError"));
    return waiting;
  };
  // The second request proves that the client received the response to the first.
  await assert.rejects(timeOut(node.requests.length + 2), { name: "TimeoutError" });
  node.behavior = "hangs";
  await assert.rejects(timeOut(node.requests.length + 1), { name: "ClusterError", reason: "unreachable" });
  node.behavior = "responds";
});

test("a force-release aborts the signal and reports the operator's note", async () => {
  await using cluster = await FakeCluster.start(1);
  const working = new Locks({ nodes: cluster.addresses }).request("orders", { ttlMs: 1_200 }, async ({ signal }) => {
    cluster.forceRelease("orders", "host-3 is down");
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    assert(signal.reason instanceof LockLostError);
    assert.equal(signal.reason.reason, "forced");
    return "result that ignores the loss";
  });
  await assert.rejects(working, /^LockLostError: lost orders: force-released .*host-3 is down/);
});

test("an await using block throws LockLostError exactly once", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const work = async (isChecked: boolean) => {
    await using lock = await locks.acquire("orders", { ttlMs: 1_200 });
    cluster.forceRelease("orders", "host-3 is down");
    await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    if (isChecked) lock.check();
  };
  for (const isChecked of [false, true]) await assert.rejects(work(isChecked), /^LockLostError: lost orders: .*host-3 is down/);
});

test("an abort caused by lock loss is rethrown as LockLostError", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const fail = (error?: Error) =>
    locks.request("orders", { ttlMs: 1_200 }, async ({ signal }) => {
      cluster.forceRelease("orders", "host-3 is down");
      await sleep(60_000, undefined, { signal }).catch((aborted) => Promise.reject(error ?? aborted));
    });
  await assert.rejects(fail(), ({ name, cause }: Error) => name === "LockLostError" && (cause as Error).name === "AbortError");
  await assert.rejects(fail(new DOMException("", "AbortError")), { name: "LockLostError" });
  await assert.rejects(fail(new Error("callback failed")), { message: "callback failed" });
});

test("a released lock fails check() but does not abort its signal", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders");
  await lock.release();
  await lock.release();
  assert.throws(() => lock.check(), { name: "LockLostError", reason: "released" });
  assert.equal(lock.leftMs, 0);
  assert.equal(lock.signal.aborted, false);
});

test("invalid arguments are rejected with descriptive errors", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await assert.rejects(locks.acquire("orders", { ttlMs: Number.NaN }), /ttlMs: NaN/);
  // @ts-expect-error: JavaScript callers can omit the callback.
  await assert.rejects(locks.request("orders", {}), /missing the callback/);
  // @ts-expect-error
  await assert.rejects(locks.acquire(undefined), /undefined is not a valid lock name/);
  // @ts-expect-error
  await assert.rejects(locks.acquire("orders", { signal: new AbortController() }), /signal: expected an AbortSignal/);
  // @ts-expect-error
  assert.throws(() => new Locks({ nodes: 7402 }), /nodes: 7402 is not a string/);
});
