// Tests for the parts of the API that only this language has: abort signals, `await using`, hooks and untyped arguments.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { FakeLocks, type LockReport, Locks } from "../src/index.js";

const HOUR_MS = 3_600_000;
const TIMEOUT = new DOMException("too slow", "TimeoutError");

test("aborted acquires reject with the reason, and share a signal without a warning", async (context) => {
  const warn = context.mock.method(process, "emitWarning");
  const [locks, stop] = [new FakeLocks(), new AbortController()];
  await using events = await locks.watch("orders");
  locks.makeBusy("orders");
  const waiting = Array.from({ length: 12 }, () => assert.rejects(locks.acquire("orders", { signal: stop.signal }), /too slow/));
  for (let count = 0; count <= waiting.length; count += 1) await events.next();
  stop.abort(new Error("too slow"));
  await Promise.all(waiting);
  await assert.rejects(locks.acquire("free", { signal: AbortSignal.abort() }), { name: "AbortError" });
  assert.equal(warn.mock.callCount(), 0);
});

test("a signal ends a watch with its reason", async () => {
  const stop = new AbortController();
  const pending = (await new FakeLocks().watch("orders", { signal: stop.signal })).next();
  stop.abort();
  await assert.rejects(pending, { name: "AbortError" });
});

test("an await using block throws LockLostError exactly once", async () => {
  const locks = new FakeLocks();
  const work = async (isChecked: boolean) => {
    await using lock = await locks.acquire("orders");
    locks.lose("orders");
    if (isChecked) lock.check();
  };
  for (const isChecked of [false, true]) await assert.rejects(work(isChecked), /^LockLostError: lost orders: .*FakeLocks\.lose/);
});

test("an abort caused by lock loss is rethrown as LockLostError", async () => {
  const locks = new FakeLocks();
  const fail = (error?: Error) =>
    locks.request("orders", async ({ signal }) => {
      locks.lose("orders");
      await sleep(60_000, undefined, { signal }).catch((aborted) => Promise.reject(error ?? aborted));
    });
  await assert.rejects(fail(), ({ name, cause }: Error) => name === "LockLostError" && (cause as Error).name === "AbortError");
  await assert.rejects(fail(new DOMException("", "AbortError")), { name: "LockLostError" });
  await assert.rejects(fail(new Error("callback failed")), { message: "callback failed" });
});

test("expiry is detected synchronously after the event loop was blocked", async () => {
  const lock = await new FakeLocks().acquire("orders", { ttlMs: 300 });
  const aborted = once(lock.signal, "abort");
  for (const end = performance.now() + 301; performance.now() < end;);
  assert.throws(() => lock.signal.throwIfAborted(), { name: "LockLostError", reason: "expired" });
  await aborted;
});

test("an abort ends the wait for atLeastMs, but a timeout does not", async () => {
  const release = async (reason: unknown, atLeastMs: number) => {
    const [stop, start] = [new AbortController(), performance.now()];
    const released = (await new FakeLocks().acquire("report", { atLeastMs, signal: stop.signal })).release();
    stop.abort(reason);
    await released;
    return performance.now() - start;
  };
  await release(undefined, HOUR_MS);
  assert((await release(TIMEOUT, 300)) >= 300);
});

test("a loss during the wait for atLeastMs does not fail the work", async () => {
  const locks = new FakeLocks();
  await locks.request("report", { atLeastMs: HOUR_MS }, () => void setImmediate(() => locks.lose("report")));
});

test("only the last background release frees a reentrant lock", async () => {
  const locks = new FakeLocks();
  const task = locks.reentrant();
  const [outer, inner] = [await task.acquire("orders"), await task.acquire("orders")];
  inner.releaseInBackground();
  assert.equal(await locks.acquire("orders", { ifAvailable: true }), null);
  outer.releaseInBackground();
  assert(await locks.request("orders", { ifAvailable: true }, Boolean));
});

test("onLock reports the durations and the reason of a loss", async () => {
  const reports: LockReport[] = [];
  const locks = new FakeLocks({ onLock: (report) => reports.push(report) });
  await assert.rejects(locks.request("orders", () => sleep(20).then(() => locks.lose("orders"))));
  const [acquired, lost] = reports;
  assert.deepEqual([acquired?.holdMs, lost?.waitMs, lost?.lossReason], [undefined, acquired?.waitMs, "forced"]);
  assert((lost?.holdMs ?? 0) > 10);
});

test("the errors of hooks are logged, and do not affect locking", async (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  const run = (fail: () => unknown) => {
    const onWait = () => {
      locks.makeFree("orders");
      return fail();
    };
    const locks = new FakeLocks({ onLock: fail, onWait });
    locks.makeBusy("orders");
    return locks.request("orders", Boolean);
  };
  assert.deepEqual(await Promise.all([run(() => assert.fail()), run(async () => assert.fail())]), [true, true]);
  await new Promise(setImmediate);
  assert.equal(warn.mock.callCount(), 6);
});

test("a long wait is reported with its cause", async () => {
  const stop = new AbortController();
  const messages: string[] = [];
  const create = () => new FakeLocks({ onWait: (message) => messages.push(message) === 3 && stop.abort() });
  const [locks, other] = [create(), create()];
  const wait = (client: Locks, name: string) => assert.rejects(client.acquire(name, { signal: stop.signal }), { name: "AbortError" });
  await locks.request("cron", { minHoldMs: HOUR_MS }, Boolean);
  other.makeBusy("stock", { owner: "alice" });
  await Promise.all([wait(locks, "cron"), locks.request("orders", () => wait(locks, "orders")), wait(other, "stock")]);
  const [reserved = "", nested = "", held] = messages.sort();
  assert.match(reserved, /^waiting for cron: reserved by a minimum hold for another \d+ s/);
  assert.match(nested, /^waiting for orders: this client already holds orders.*locks\.reentrant\(\)/);
  assert.equal(held, "waiting for stock: held by alice (use ifAvailable to skip the wait)");
});

test("invalid arguments are rejected with descriptive errors", async () => {
  const locks = new FakeLocks();
  for (const key of ["ttlMs", "minHoldMs"]) await assert.rejects(locks.acquire("orders", { [key]: Number.NaN }), /^RangeError: \w+: NaN/);
  for (const key of ["minHold", "min_hold", "min_hold_ms", "minHoldMS"]) {
    await assert.rejects(locks.acquire("orders", { [key]: 60_000 }), /^TypeError: .*use minHoldMs/);
  }
  // @ts-expect-error: JavaScript callers can omit the callback.
  await assert.rejects(locks.request("orders", {}), /missing the callback/);
  // @ts-expect-error
  await assert.rejects(locks.acquire(undefined), /undefined is not a valid lock name/);
  // @ts-expect-error
  await assert.rejects(locks.acquire("orders", { signal: new AbortController() }), /signal: expected an AbortSignal/);
  // @ts-expect-error
  assert.throws(() => new Locks({ nodes: 7402 }), /nodes: 7402 is not a string/);
});
