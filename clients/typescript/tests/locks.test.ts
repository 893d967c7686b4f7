import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Lock, LockLostError, Locks } from "../src/index.js";
import { FakeCluster } from "./cluster.js";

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

test("a callback that throws gives the lock back, and its error goes on", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const failing = locks.request("orders", () => Promise.reject(new Error("no paper")));
  await assert.rejects(failing, { message: "no paper" });
  assert.equal(cluster.holder("orders"), undefined);
});

test("who waits gets the lock after its holder, in line", async () => {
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
    await cluster.until(() => cluster.holds.size === number + 1);
  }
  await first.release();
  await Promise.all(waiting);
  assert.deepEqual(order, [1, 2, 3]);
});

test("several locks are taken together", async () => {
  await using cluster = await FakeCluster.start(1);
  await using lock = await new Locks({ nodes: cluster.addresses }).acquire(["orders", { name: "stock", mode: "shared" }]);
  assert.deepEqual(
    lock.grants.map(({ name }) => name),
    ["orders", "stock"],
  );
  assert.deepEqual(cluster.nodes[0]?.asked[0]?.locks, [{ name: "orders" }, { name: "stock", mode: "shared" }]);
});

test("with ifAvailable there is null in place of a lock that is not free", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await using _lock = await locks.acquire("orders", { ifAvailable: true });
  assert.equal(await locks.acquire("orders", { ifAvailable: true }), null);
  assert.equal(await locks.request("orders", { ifAvailable: true }, (lock) => lock === null), true);
});

test("an aborted wait ends with the reason, and leaves the line", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await using _lock = await locks.acquire("orders");
  const giveUp = new AbortController();
  const waiting = locks.request("orders", { signal: giveUp.signal }, () => assert.fail("it has the lock"));
  await cluster.until(() => cluster.holds.size === 2);
  giveUp.abort(new Error("too slow"));
  await assert.rejects(waiting, { message: "too slow" });
  await cluster.until(() => [...cluster.holds.values()].every(({ state }) => state !== "waiting"));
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
  await cluster.until(() => cluster.holds.size === 13);
  stop.abort();
  await Promise.all(waiting);
  assert.deepEqual(warnings, []);
});

test("a program with many locks keeps connections for itself", async () => {
  await using cluster = await FakeCluster.start(1);
  for (const node of cluster.nodes) node.upgrade = "rejects";
  const locks = new Locks({ nodes: cluster.addresses });
  const held = await Promise.all(Array.from({ length: 110 }, (_, number) => locks.acquire(`lock-${number}`, { ttlMs: 30_000 })));
  const short = () => cluster.nodes[0]?.asked.filter(({ token, wait_ms }) => token !== undefined && wait_ms === 0) ?? [];
  await cluster.until(() => short().length >= 10);
  for (const lock of held) lock.check();
  await Promise.all(held.map((lock) => lock.release()));
});

test("a wait that is given up while no node answers takes nothing later", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  node.manner = "hangs";
  const giveUp = new AbortController();
  const waiting = new Locks({ nodes: cluster.addresses }).acquire("orders", { signal: giveUp.signal });
  await cluster.until(() => node.asked.length === 1);
  node.manner = "answers";
  giveUp.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await cluster.until(() => cluster.holds.get(node.asked[0]?.id ?? "")?.reason === "released");
});

test("an actor whose hold may still be there goes on as another one", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  const locks = new Locks({ nodes: node.address });
  const ask = async (actor: string, signal?: AbortSignal) => {
    await (await locks.acquire("orders", { actor, signal })).release();
    return node.asked.findLast((request) => request.actor === actor)?.client;
  };
  const [ann, bob] = [await ask("ann"), await ask("bob")];
  assert.equal(ann, bob);

  node.manner = "hangs";
  const [giveUp, { length }] = [new AbortController(), node.asked];
  const waiting = ask("ann", giveUp.signal);
  await cluster.until(() => node.asked.length > length);
  giveUp.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  node.manner = "answers";
  assert.notEqual(await ask("ann"), ann);
  assert.equal(await ask("bob"), bob);
});

test("a timeout without any answer is the fault of the nodes", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  const locks = new Locks({ nodes: node.address });
  await using _lock = await locks.acquire("orders");
  const timeOut = async (asked: number) => {
    const stop = new AbortController();
    const waiting = locks.acquire("orders", { signal: stop.signal });
    await cluster.until(() => node.asked.length >= asked);
    stop.abort(new DOMException("too slow", "TimeoutError"));
    return waiting;
  };
  // The second request follows the answer to the first.
  await assert.rejects(timeOut(node.asked.length + 2), { name: "TimeoutError" });
  node.manner = "hangs";
  await assert.rejects(timeOut(node.asked.length + 1), { name: "ClusterError", reason: "unreachable" });
  node.manner = "answers";
});

test("a forced release reaches the code that runs, with what was said", async () => {
  await using cluster = await FakeCluster.start(1);
  const working = new Locks({ nodes: cluster.addresses }).request("orders", { ttlMs: 1_200 }, async ({ signal }) => {
    cluster.force("orders", "host-3 burnt down");
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    assert(signal.reason instanceof LockLostError);
    assert.equal(signal.reason.reason, "forced");
    return "work that ends as if nothing had happened";
  });
  await assert.rejects(working, /^LockLostError: lost orders: force-released .*host-3 burnt down/);
});

test("the end of a block tells of the loss, once", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const work = async (isChecked: boolean) => {
    await using lock = await locks.acquire("orders", { ttlMs: 1_200 });
    cluster.force("orders", "host-3 burnt down");
    await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    if (isChecked) lock.check();
  };
  for (const isChecked of [false, true]) await assert.rejects(work(isChecked), /^LockLostError: lost orders: .*host-3 burnt down/);
});

test("a call that ends with the signal is not what went wrong", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const fail = (error?: Error) =>
    locks.request("orders", { ttlMs: 1_200 }, async ({ signal }) => {
      cluster.force("orders", "host-3 burnt down");
      await sleep(60_000, undefined, { signal }).catch((aborted) => Promise.reject(error ?? aborted));
    });
  await assert.rejects(fail(), ({ name, cause }: Error) => name === "LockLostError" && (cause as Error).name === "AbortError");
  await assert.rejects(fail(new DOMException("", "AbortError")), { name: "LockLostError" });
  await assert.rejects(fail(new Error("no paper")), { message: "no paper" });
});

test("a lock that was given back is no longer held, but not lost", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders");
  await lock.release();
  await lock.release();
  assert.throws(() => lock.check(), { name: "LockLostError", reason: "released" });
  assert.equal(lock.leftMs, 0);
  assert.equal(lock.signal.aborted, false);
});

test("an error of the cluster names the cause", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  await assert.rejects(locks.acquire("orders", { ttlMs: Number.NaN }), /ttlMs: NaN/);
  // @ts-expect-error: JavaScript lets one forget it.
  await assert.rejects(locks.request("orders", {}), /missing the callback/);
  // @ts-expect-error
  await assert.rejects(locks.acquire(undefined), /undefined is not a valid lock name/);
  // @ts-expect-error
  await assert.rejects(locks.acquire("orders", { signal: new AbortController() }), /signal: expected an AbortSignal/);
  // @ts-expect-error
  assert.throws(() => new Locks({ nodes: 7402 }), /nodes: 7402 is not a string/);
});
