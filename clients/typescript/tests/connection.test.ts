// Tests for the WebSocket connection: batching, the fallback to plain HTTP, and leader discovery.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Locks } from "../src/index.js";
import { FakeCluster } from "./fake-cluster.js";

test("requests are batched up to 64 KiB, and larger ones use plain HTTP", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  const locks = new Locks(node.address);
  const cycle = (name: string, length: number) => locks.request(name, { metadata: "€".repeat(length) }, () => {});
  await cycle("first", 0);
  await Promise.all(["a", "b", "c", "d"].map((name) => cycle(name, 10_000)));
  assert(Math.max(...node.messageBytes) > 60_000 && Math.max(...node.messageBytes) <= 65_536, node.messageBytes.join());
  assert.equal(node.plainRequests, 0);
  await cycle("large", 22_000);
  assert.notEqual(node.plainRequests, 0);
});

test("a name with a lone surrogate is sent over plain HTTP", async () => {
  await using cluster = await FakeCluster.start(1);
  await new Locks({ nodes: cluster.addresses }).request("😀".slice(0, 1), () => {});
  assert.notEqual(cluster.nodes[0]?.plainRequests, 0);
});

for (const upgrade of ["rejects", "hangs", "drops", "has a wrong hash"] as const) {
  test(`plain requests are used if the upgrade ${upgrade}`, async () => {
    await using cluster = await FakeCluster.start(1);
    const [node] = cluster.nodes;
    assert(node);
    node.upgrade = upgrade;
    await new Locks(node.address).request("orders", { ttlMs: 12_000, ifAvailable: true }, (lock) => assert(lock));
    assert.deepEqual(node.messageBytes, []);
  });
}

test("a held lock moves to the leader, and the other connections close", async () => {
  await using cluster = await FakeCluster.start(3);
  for (const node of cluster.nodes) node.isLeader = false;
  await using lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 12_000 });
  const leader = cluster.nodes.find(({ requests }) => requests.length === 0);
  assert(leader);
  leader.isLeader = true;
  await cluster.waitUntil(() => leader.requests.length > 0 && cluster.nodes.every((node) => node === leader || node.webSockets.size === 0));
  lock.check();
});
