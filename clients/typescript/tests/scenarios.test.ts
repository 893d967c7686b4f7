// Runs the same scenarios against FakeLocks and a real node, so that they cannot drift apart.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { FakeLocks, type Lock, type LockClient, type LockEvent, type LockReport, Locks, type Watch } from "../src/index.js";
import { NEEDS_NODE, startRealNode } from "./real-node.js";

interface Fixture {
  readonly locks: LockClient;
  /** A lock name that only this scenario uses. */
  readonly name: string;
  readonly reports: readonly LockReport[];
  forceRelease(lock: Lock): Promise<void>;
}

const TRY = { ifAvailable: true };
const HOUR_MS = 3_600_000;
const FORCED = { name: "LockLostError", reason: "forced" };

async function next<T>(watch: Watch<T>): Promise<T> {
  const result = await watch.next();
  assert(!result.done);
  return result.value;
}

async function skipTo(watch: Watch<LockEvent>, type: LockEvent["type"]): Promise<void> {
  while ((await next(watch)).type !== type);
}

const SCENARIOS: Record<string, (fixture: Fixture) => Promise<void>> = {
  async "get and list show the holders"({ locks, name }) {
    assert.equal((await locks.get(name)).isFree, true);
    await using lock = await locks.acquire([`${name}/b`, `${name}/a`, name], { value: "é", metadata: "job" });
    const { isHeld, isFree, holders } = await locks.get(lock.name);
    const shown = holders.map(({ owner, token, mode, value, metadata, slot }) => [owner, token, mode, value, metadata, slot]);
    assert.deepEqual([isHeld, isFree, shown], [true, false, [["ann", lock.token, "exclusive", "é", "job", undefined]]]);
    const names = (await locks.list(`${name}/`)).map((info) => info.name);
    assert.deepEqual(names, [`${name}/a`, `${name}/b`]);
  },

  async "readers share a lock but do not overtake a queued writer"({ locks, name }) {
    await using events = await locks.watch(name);
    await using first = await locks.acquire(name, { mode: "shared" });
    await using second = await locks.acquire(name, { mode: "shared" });
    assert.equal(await locks.leader(name), null);
    const writer = locks.request(name, (lock) => lock.token);
    await skipTo(events, "queued");
    assert.equal((await locks.get(name)).waiterCount, 1);
    assert.equal(await locks.request(name, { ...TRY, mode: "shared" }, Boolean), false);
    assert.equal(await locks.request([`${name}/free`, name], TRY, Boolean), false);
    await Promise.all([first.release(), second.release()]);
    assert((await writer) > second.token);
  },

  async "a single permit gets the lowest free slot"({ locks, name }) {
    const permit = { name, permits: 1, limit: 4 };
    await using first = await locks.acquire(permit);
    await using second = await locks.acquire(permit);
    await using pair = await locks.acquire({ ...permit, permits: 2 });
    assert.deepEqual([first.slot, second.slot, pair.slot], [0, 1, undefined]);
    assert.equal(await locks.request(permit, TRY, Boolean), false);
    await assert.rejects(locks.request({ ...permit, limit: 9 }, Boolean), { reason: "LIMIT_CONFLICT" });
    await first.release();
    await using both = await locks.acquire([`${name}/other`, permit]);
    assert.deepEqual([both.slot, both.slotOf(name)], [undefined, 0]);
  },

  async "a minimum hold reserves the slot until it is force-released"({ locks, name, forceRelease }) {
    const permit = { name, permits: 1, limit: 2 };
    const lock = await locks.request(permit, { minHoldMs: HOUR_MS }, (held) => held);
    const { isHeld, isFree, reservations } = await locks.get(name);
    assert.deepEqual([isHeld, isFree, reservations.map(({ token, slot }) => [token, slot])], [false, false, [[lock.token, 0]]]);
    assert.equal(await locks.request(permit, ({ slot }) => slot), 1);
    assert.equal(await locks.request(name, TRY, Boolean), false);
    await forceRelease(lock);
    assert.equal((await locks.get(name)).isFree, true);
  },

  async "a waiter is granted once the minimum hold has passed"({ locks, name }) {
    const start = performance.now();
    await locks.request(name, { minHoldMs: 200 }, Boolean);
    await locks.request(name, () => assert(performance.now() - start >= 195));
  },

  async "a lock delay follows a loss"({ locks, name, forceRelease }) {
    await assert.rejects(locks.request(name, { lockDelayMs: 60_000 }, forceRelease), FORCED);
    assert((await locks.get(name)).delayLeftMs > 0);
    assert.equal(await locks.request(name, TRY, Boolean), false);
  },

  async "invalid requests are rejected"({ locks, name }) {
    const invalid = { reason: "INVALID_FIELD" };
    const semaphores = [{ permits: 1 }, { limit: 2 }, { permits: 3, limit: 2 }, { mode: "shared", permits: 1, limit: 2 }] as const;
    for (const options of [...semaphores, { minHoldMs: 25 * HOUR_MS }, { value: "é".repeat(2_049) }]) {
      await assert.rejects(locks.request(name, options, Boolean), invalid, Object.keys(options).join());
    }
    for (const names of ["", [], [name, name]]) await assert.rejects(locks.request(names, Boolean), invalid);
    await assert.rejects(locks.request(name, { minHoldMs: Number.NaN }, Boolean), RangeError);
  },

  async "a watch yields the matching events until it is closed"({ locks, name, forceRelease }) {
    await using events = await locks.watchPrefix(`${name}/`);
    await locks.request(name, Boolean);
    const token = await locks.request(`${name}/a`, (lock) => lock.token);
    await assert.rejects(locks.request(`${name}/b`, forceRelease), FORCED);
    for (const type of ["granted", "released"]) {
      const event = await next(events);
      assert.deepEqual(event, { ...event, type, name: `${name}/a`, token, owner: "ann" });
    }
    assert.deepEqual([(await next(events)).type, (await next(events)).type], ["granted", "force_released"]);
    const pending = events.next();
    events.close();
    assert.equal((await pending).done, true);
  },

  async "watchLeader yields each leader once"({ locks, name }) {
    const stop = new AbortController();
    await using events = await locks.watch(name);
    await using leaders = await locks.watchLeader(name, { signal: stop.signal });
    assert.equal(await next(leaders), null);
    const elected = next(leaders);
    await locks.request(name, { mode: "shared" }, () => locks.get(name));
    await using first = await locks.acquire(name, { value: "a:80" });
    assert.equal((await elected)?.value, "a:80");
    const [replaced, campaign] = [next(leaders), locks.acquire(name, { value: "b:80" })];
    await skipTo(events, "queued");
    await first.release();
    await using second = await campaign;
    assert.deepEqual([(await replaced)?.token, (await locks.leader(name))?.value], [second.token, "b:80"]);
    await second.release();
    assert.equal(await next(leaders), null);
    const pending = leaders.next();
    stop.abort();
    await assert.rejects(pending, { name: "AbortError" });
  },

  async "a re-entry rejects a longer minimum hold"({ locks, name }) {
    const task = locks.reentrant();
    await task.request(name, { minHoldMs: 100 }, async () => {
      await assert.rejects(task.acquire(name, { minHoldMs: 101 }), /TypeError: cannot re-enter .* longer minimum hold/);
      await task.request(name, { minHoldMs: 100 }, Boolean);
    });
    assert.deepEqual((await locks.get(name)).holders, []);
  },

  async "only the same handle re-enters, and the last release frees the lock"({ locks, name, reports }) {
    const task = locks.reentrant();
    await using outer = await task.acquire([{ name: `${name}/read`, mode: "shared" }, name]);
    await using inner = await task.acquire(name, { mode: "shared" });
    assert.deepEqual([inner.token, reports.length], [outer.grants[1]?.token, 1]);
    await assert.rejects(task.acquire(`${name}/read`), /cannot re-enter/);
    await assert.rejects(task.acquire([name, `${name}/new`]), /cannot re-enter/);
    await Promise.all([outer.release(), outer.release()]);
    assert.throws(() => outer.check(), { reason: "released" });
    inner.check();
    assert.equal(await locks.reentrant().request(name, TRY, Boolean), false);
    inner.releaseInBackground();
    assert((await task.request(name, (lock) => lock.token)) > inner.token);
  },

  async "re-entering a lost lock fails with the loss"({ locks, name, forceRelease }) {
    const task = locks.reentrant();
    const work = async (lock: Lock) => {
      await Promise.all([once(lock.signal, "abort"), forceRelease(lock)]);
      await assert.rejects(task.acquire(name), FORCED);
    };
    await assert.rejects(task.request(name, work), FORCED);
    assert.equal(await task.request(name, Boolean), true);
  },

  async "onLock reports every outcome once"({ locks, name, reports, forceRelease }) {
    await locks.request(name, { actor: "job" }, async () => {
      await locks.acquire(name, TRY);
      await assert.rejects(locks.acquire(name, { signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
      await assert.rejects(locks.acquire(name, { actor: "job" }), { name: "DeadlockError", message: /locks\.reentrant\(\)/ });
      await assert.rejects(locks.acquire(name, { signal: AbortSignal.abort() }));
      await assert.rejects(locks.acquire(name, { permits: 1 }));
    });
    await assert.rejects(locks.request(name, forceRelease), FORCED);
    assert.equal(reports.map(({ outcome }) => outcome).join(" "), "acquired busy busy busy cancelled failed released acquired lost");
    const [acquired, , timedOut, , , , released, , lost] = reports;
    assert(timedOut && released && timedOut.waitMs > 0 && (released.holdMs ?? 0) >= timedOut.waitMs);
    assert.equal(timedOut.holdMs, undefined);
    assert.deepEqual([released.name, released.waitMs, lost?.lossReason], [name, acquired?.waitMs, "forced"]);
  },
};

for (const isReal of [false, true]) {
  test(isReal ? "a real node" : "FakeLocks", { concurrency: true, ...(isReal && NEEDS_NODE) }, async (context) => {
    await using node = isReal ? await startRealNode() : undefined;
    const runs = Object.entries(SCENARIOS).map(([title, scenario], index) =>
      context.test(title, { timeout: 60_000 }, async () => {
        const reports: LockReport[] = [];
        const options = { owner: "ann", onLock: (report: LockReport) => reports.push(report) };
        await using locks = node ? new Locks({ ...options, nodes: node.address }) : new FakeLocks(options);
        const forceRelease = async ({ name, token }: Lock) =>
          locks instanceof FakeLocks ? locks.lose(name) : node?.forceRelease(name, token);
        await scenario({ locks, name: `lock-${index}`, reports, forceRelease });
      }),
    );
    await Promise.all(runs);
  });
}
