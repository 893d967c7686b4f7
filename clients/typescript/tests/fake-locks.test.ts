// Tests the controls of FakeLocks, and its validation of the requests that only JavaScript can make.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { ClusterError, FakeLocks, Locks } from "../src/index.js";
import { NEEDS_NODE, startRealNode } from "./real-node.js";

test("makeBusy blocks a lock until makeFree", async () => {
  const locks = new FakeLocks();
  locks.makeBusy("orders", { owner: "bob", value: "b:80" });
  const waiter = locks.request("orders", Boolean);
  assert.equal(await locks.acquire("orders", { ifAvailable: true }), null);
  assert.equal((await locks.leader("orders"))?.value, "b:80");
  locks.makeFree("orders");
  assert.equal(await waiter, true);
});

test("the fake grants by priority, then by arrival", async () => {
  const locks = new FakeLocks();
  locks.makeBusy("deploy");
  const granted: number[] = [];
  const waiters = [-1, 0, 7, 7].map((priority, index) => locks.request("deploy", { priority }, () => granted.push(index)));
  while ((await locks.get("deploy")).waiterCount < waiters.length) await sleep(1);
  locks.makeFree("deploy");
  await Promise.all(waiters);
  assert.deepEqual(granted, [2, 3, 1, 0]);
});

test("a priority must be an integer", async () => {
  for (const priority of [1.5, Number.NaN, "1" as unknown as number]) {
    await assert.rejects(new FakeLocks().acquire("deploy", { priority }), /^RangeError: priority: /);
  }
});

test("the fake names the slots of each lock", async () => {
  await using lock = await new FakeLocks().acquire([
    { name: "gpus", permits: 2, limit: 4 },
    { name: "disks", permits: 1, limit: 4 },
    "model",
  ]);
  assert.deepEqual([lock.slots, lock.slotsOf("disks"), lock.slotsOf("model")], [[0, 1], [0], []]);
  assert.deepEqual([lock.slot, lock.slotOf("disks")], [undefined, 0]);
});

test("lose takes effect synchronously", async () => {
  const locks = new FakeLocks();
  const lock = await locks.acquire(["orders", "stock"]);
  locks.lose("stock");
  assert.throws(() => lock.check(), { reason: "forced" });
  assert.deepEqual(await locks.list(), []);
});

test("lose throws for a lock that is not held", () => {
  assert.throws(() => new FakeLocks().lose("typo"), /cannot lose typo: it is not held/);
});

test("the fake rejects the same requests as a node", NEEDS_NODE, async () => {
  await using node = await startRealNode();
  const names = ["", [], "\x85", "😀".slice(0, 1), "\\ud83d", "x".repeat(513), 1.5, { name: "a", ttlMs: 1 }, { mode: "shared" }];
  const options = [
    ...[{ permits: 1 }, { limit: 2 }, { permits: 0, limit: 0 }, { permits: 1.5, limit: 2 }, { permits: 1, limit: 2 ** 32 }],
    ...[{ mode: "shared", permits: 1, limit: 2 }, { mode: "read" }, { lockDelayMs: -1 }, { lockDelayMs: 0.5 }, { lockDelayMs: "5" }],
    ...[{ actor: "x".repeat(95) }, { actor: "x".repeat(96) }, { actor: "\n" }, { metadata: "\n" }, { metadata: {} }, { other: 1 }],
  ];
  const calls: [string, (locks: Locks) => Promise<unknown>][] = [];
  for (const name of names) calls.push([`request ${JSON.stringify(name)}`, (locks) => locks.request(name as string, Boolean)]);
  for (const given of options) calls.push([JSON.stringify(given), (locks) => locks.request("a", given as object, Boolean)]);
  for (const text of names.filter((name) => typeof name === "string")) {
    for (const method of ["get", "list", "watchPrefix"] as const) calls.push([`${method} ${text}`, (locks) => locks[method](text)]);
  }
  const outcomes = async (locks: Locks) => {
    const reasons: Record<string, string> = {};
    for (const [title, call] of calls)
      await call(locks).catch((error) => (reasons[title] = error instanceof ClusterError ? error.reason : error));
    return reasons;
  };
  assert.deepEqual(await outcomes(new FakeLocks()), await outcomes(new Locks(node.address)));
});
