// Tests for `onWait` and `atLeastMs`.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Locks } from "../src/index.js";
import { FakeCluster } from "./fake-cluster.js";

const HOUR_MS = 3_600_000;

/** Starts an acquire, and resolves with the first message passed to `onWait`. */
function firstWaitMessage(cluster: FakeCluster, signal: AbortSignal): Promise<string> {
  return new Promise((onWait, reject) => {
    new Locks({ nodes: cluster.addresses, onWait }).acquire("orders", { signal }).catch(reject);
  });
}

test("the wait message names the holder", async () => {
  await using cluster = await FakeCluster.start(1);
  await using _held = await new Locks({ nodes: cluster.addresses, owner: "alice" }).acquire("orders");
  const stop = new AbortController();
  const message = await firstWaitMessage(cluster, stop.signal).finally(() => stop.abort());
  assert.equal(message, "waiting for orders: held by alice (use ifAvailable to skip the wait)");
});

test("the wait message names the failing node", async () => {
  await using cluster = await FakeCluster.start(1);
  const [node] = cluster.nodes;
  assert(node);
  node.behavior = "has no leader";
  const stop = new AbortController();
  const message = await firstWaitMessage(cluster, stop.signal).finally(() => stop.abort());
  assert(message.startsWith(`waiting for orders: retrying after a failure at http://${node.address}: `), message);
  node.behavior = "responds";
  await cluster.waitUntil(() => cluster.holds.size > 0);
});

test("atLeastMs keeps the lock after the work, until the signal aborts", async () => {
  await using cluster = await FakeCluster.start(1);
  const stop = new AbortController();
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("report", { atLeastMs: HOUR_MS, signal: stop.signal });
  const released = lock.release();
  lock.check();
  stop.abort();
  await released;
  await cluster.waitUntil(() => cluster.holder("report") === undefined);
});

test("the lock is released once atLeastMs has elapsed", async () => {
  await using cluster = await FakeCluster.start(1);
  await new Locks({ nodes: cluster.addresses }).request("report", { atLeastMs: 50 }, () => {});
  await cluster.waitUntil(() => cluster.holder("report") === undefined);
});

test("a loss during the wait for atLeastMs does not fail the work", async () => {
  await using cluster = await FakeCluster.start(1);
  const work = () => {
    setImmediate(() => cluster.forceRelease("report", "stuck"));
    return "done";
  };
  assert.equal(await new Locks({ nodes: cluster.addresses }).request("report", { atLeastMs: HOUR_MS }, work), "done");
});
