// Tests the controls of FakeLocks, and client behavior that needs no node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { FakeLocks } from "../src/index.js";

test("makeBusy blocks a lock until makeFree", async () => {
  const locks = new FakeLocks();
  locks.makeBusy("orders", { owner: "bob", value: "b:80" });
  const waiter = locks.request("orders", Boolean);
  assert.equal(await locks.acquire("orders", { ifAvailable: true }), null);
  assert.equal((await locks.leader("orders"))?.value, "b:80");
  locks.makeFree("orders");
  assert.equal(await waiter, true);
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

test("misspellings of minHoldMs are rejected, and other unknown options are accepted", async () => {
  const request = (key: string) => new FakeLocks().request("cron", { [key]: 60_000 }, Boolean);
  for (const key of ["minHold", "min_hold", "min_hold_ms", "minHoldMS"]) {
    await assert.rejects(request(key), { name: "TypeError", message: /minHoldMs/ });
  }
  assert.equal(await request("other"), true);
});

test("a hook that throws, rejects or never resolves does not affect locking", async (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  for (const onLock of [() => assert.fail(), async () => assert.fail(), () => new Promise(() => {})]) {
    assert.equal(await new FakeLocks({ onLock }).request("orders", Boolean), true);
  }
  assert.equal(warn.mock.callCount(), 4);
});

test("a nested request warns, and other waits name their own cause", async () => {
  const stop = new AbortController();
  const messages: string[] = [];
  const locks = new FakeLocks({ onWait: (message) => messages.push(message) === 2 && stop.abort() });
  const wait = (name: string) => assert.rejects(locks.acquire(name, { signal: stop.signal }), { name: "AbortError" });
  await locks.request("cron", { minHoldMs: 3_600_000 }, Boolean);
  await Promise.all([wait("cron"), locks.request("orders", () => wait("orders"))]);
  assert.match(messages.join("\n"), /^waiting for cron: reserved by a minimum hold for another \d+ s/m);
  assert.match(messages.join("\n"), /^waiting for orders: this client already holds orders.*locks\.reentrant\(\)/m);
});
