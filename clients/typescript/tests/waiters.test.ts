// Tests for large numbers of waiters, wait timeouts and interrupted waits.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Hold } from "../src/hold.js";
import { Locks } from "../src/index.js";
import { Slots } from "../src/slots.js";
import { FakeCluster } from "./fake-cluster.js";

for (const upgrade of ["accepts", "rejects"] as const) {
  test(`many waiters use few connections if the node ${upgrade} the upgrade`, async () => {
    await using cluster = await FakeCluster.start(1);
    const [node] = cluster.nodes;
    assert(node);
    node.upgrade = upgrade;
    const locks = new Locks({ nodes: cluster.addresses, onWait() {} });
    const lock = await locks.acquire("tickets");
    const waiters = Array.from({ length: 200 }, () => locks.request("tickets", () => {}));
    const polling = () => new Set(node.requests.filter(({ token, wait_ms }) => !token && wait_ms).map(({ id }) => id)).size;
    await cluster.waitUntil(() => cluster.holds.size === 201 && polling() >= (upgrade === "accepts" ? 200 : 99));
    if (upgrade === "accepts") assert.equal(node.plainRequests, 0);
    else assert(polling() <= 100, `${polling()} long polls`);
    await lock.release();
    await Promise.all(waiters);
    assert(node.peakConnections < 180, `${node.peakConnections} connections`);
  });
}

test("a free slot goes to the user that has waited longest", () => {
  const slots = new Slots(() => 2);
  const woken: number[] = [];
  const users = Array.from({ length: 6 }, (_, number) => ({ wake: () => void woken.push(number) }));
  assert.equal(users.filter((user) => slots.acquire(user)).length, 2);
  for (const number of [2, 0]) slots.release(users[number] ?? assert.fail());
  assert.deepEqual(woken, [3]);
  slots.release(users[1] ?? assert.fail(), true);
  assert.deepEqual(woken, [3, 4, 5]);
});

test("a timeout does not cancel the first attempt", async () => {
  await using cluster = await FakeCluster.start(2);
  const nodes = cluster.addresses;
  await cluster.nodes[0]?.stop();
  const acquire = () => {
    const stop = new AbortController();
    const lock = new Locks({ nodes }).acquire("orders", { signal: stop.signal });
    stop.abort(new DOMException("too slow", "TimeoutError"));
    return lock;
  };
  await using _lock = await acquire();
  await assert.rejects(acquire(), { name: "TimeoutError" });
});

test("an interrupted request is retried once on the same node without backoff", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait: true }, 2, 0);
  hold.onResponse(hold.next(0)?.number ?? 0, { status: 200, text: '{"state": "waiting"}' }, 0);
  hold.onInterruption(hold.next(0)?.number ?? 0, "closed", 1);
  const repeated = hold.next(1);
  assert.deepEqual([repeated?.node, repeated?.waitMs, hold.isFailing], [0, 0, false]);
  hold.onInterruption(repeated?.number ?? 0, "closed", 2);
  assert.equal(hold.next(2)?.node, 1);
});
