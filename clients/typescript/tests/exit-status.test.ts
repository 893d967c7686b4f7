// The exit status for the endings of work that only this language has. The client suite covers the others.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Hold } from "../src/hold/hold.js";
import { Locks } from "../src/index.js";
import { NEEDS_NODE, startRealNode } from "./real-node.js";

const HOUR_MS = 3_600_000;
const fail = () => Promise.reject(new Error("the work failed"));

test("the release reports how the work has ended", NEEDS_NODE, async (context) => {
  context.mock.method(console, "warn", () => {});
  await using node = await startRealNode();
  await using locks = new Locks(node.address);

  const check = (name: string, status: number | undefined, run: (name: string) => Promise<unknown>) =>
    context.test(name, async () => {
      await run(name).catch(() => {});
      const headers = { "content-type": "application/json" };
      const response = await fetch(`http://${node.address}/v1/history`, { method: "POST", headers, body: JSON.stringify({ name }) });
      const { entries } = (await response.json()) as { entries: { reason: string; exit_status?: number }[] };
      assert.deepEqual(
        entries.map(({ reason, exit_status }) => [reason, exit_status]),
        [["released", status]],
      );
    });
  const abort = (reason: unknown, work: (signal: AbortSignal) => unknown) => (name: string) => {
    const stop = new AbortController();
    return locks.request(name, { signal: stop.signal }, () => {
      stop.abort(reason);
      return work(stop.signal);
    });
  };
  const rethrow = (signal: AbortSignal) => signal.throwIfAborted();
  const wait = (signal: AbortSignal) => sleep(HOUR_MS, undefined, { signal });

  await check("the caller's abort reason", undefined, abort("SIGTERM", rethrow));
  await check("a call that the caller has aborted", undefined, abort(undefined, wait));
  await check("another error after the abort", 1, abort(undefined, fail));
  await check("a timeout", 1, abort(new DOMException("too slow", "TimeoutError"), wait));
  await check("an abort of the work's own", 1, (name) => locks.request(name, () => wait(AbortSignal.abort())));
  await check("an error in a re-entry", 0, (name) => {
    const task = locks.reentrant();
    return task.request(name, () => task.request(name, fail).catch(() => {}));
  });
  await check("an error after a re-entry", 1, (name) => {
    const task = locks.reentrant();
    return task.request(name, () => task.request(name, () => {}).then(fail));
  });
  await check("an error after a plain release", undefined, (name) => locks.request(name, (lock) => lock.release().then(fail)));
  await check("await using with an error", undefined, async (name) => {
    await using lock = await locks.acquire(name);
    lock.check();
    await fail();
  });
  await check("await using beyond the maximum hold", 76, async (name) => {
    await using lock = await locks.acquire(name, { maxHoldMs: 50 });
    if (!lock.signal.aborted) await once(lock.signal, "abort");
  });
});

test("an expiry during the work is reported without waiting for its end", () => {
  const hold = new Hold({ fields: { id: "a" }, ttlMs: 1_000, shouldWait: false }, 0);
  const body = { state: "held", locks: [{ name: "orders", mode: "exclusive", token: "7" }], ttl_ms: 900 };
  hold.onResponse(hold.next(0) ?? assert.fail("no request"), { status: 200, body }, 0);
  hold.startWork();
  assert.equal(hold.next(900)?.body, '{"id":"a","exit_status":76}');
});
