// What goes wrong around a client. No test measures a time: it waits for what must come, and looks who holds the lock then.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";

import { Clock } from "../src/clock.js";
import { errorOf } from "../src/end.js";
import { Hold } from "../src/hold.js";
import { LockLostError, Locks } from "../src/index.js";
import { Keeper, startingSlots } from "../src/keeper.js";
import { Notices } from "../src/notices.js";
import { settings } from "../src/settings.js";
import { Transport } from "../src/transport.js";
import { FakeCluster, type Manner } from "./cluster.js";

/** The built client, from the place where the compiled tests are. */
const CLIENT = new URL("../../dist/esm/index.js", import.meta.url);
/** Gives its locks back when its input ends. */
const PROGRAM = `import { locks } from "${CLIENT}";
const held = await Promise.all(["orders", "stock", "prices"].map((name) => locks.acquire(name, { ttlMs: 15_000 })));
for await (const _ of process.stdin);
await Promise.all(held.map((lock) => lock.release()));`;

/** Keeps a lock, although a test has frozen the time, until its input ends. */
const FROZEN = `import { locks } from "${CLIENT}";
globalThis.setTimeout = Date.now = performance.now = () => 0;
const lock = await locks.acquire("orders", { ttlMs: 6_000 });
for await (const _ of process.stdin);
lock.check();
await lock.release();`;

/** Keeps a lock by a clock that the test moves. */
async function keep(address: string): Promise<{ keeper: Keeper; sleep: (ms: number) => void }> {
  let sleptMs = 0;
  const clock = new Clock(() => ({ monotonic: performance.now(), wall: Date.now() + sleptMs }));
  const transport = await Transport.create(settings({ nodes: address }));
  const shared = { clock, transport, notices: new Notices(transport, undefined, () => {}), starting: startingSlots(transport) };
  const hold = new Hold({ fields: { id: "1", locks: [{ name: "orders" }] }, ttlMs: 30_000, waits: true }, 1, clock.now());
  const sleep = (ms: number) => {
    sleptMs += ms;
  };
  return { keeper: new Keeper(hold, ["orders"], shared, clock.now()), sleep };
}

test("when every node is gone, the holder knows before another one has the lock", async () => {
  await using cluster = await FakeCluster.start(2);
  const [own, other] = cluster.nodes;
  assert(own && other);
  const lock = await new Locks({ nodes: own.address }).acquire("orders", { ttlMs: 600 });
  const next = new Locks({ nodes: other.address }).acquire("orders");
  await own.end();
  const successor = await next;
  assert.equal(lock.signal.aborted, true);
  assert(lock.signal.reason instanceof LockLostError);
  assert.match(lock.signal.reason.message, /not renewed in time/);
  assert(successor.token > lock.token);
  await successor.release();
});

describe("as long as there is another node, nobody loses a lock", { concurrency: true }, () => {
  for (const manner of ["hangs", "cuts", "has no leader", "shows a page"] satisfies Manner[]) {
    test(`through a node that ${manner}`, async () => {
      await using cluster = await FakeCluster.start(2);
      await using lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 12_000 });
      const [used, other] = [...cluster.nodes].sort((a, b) => b.asked.length - a.asked.length);
      assert(used && other);
      used.manner = manner;
      // The second renewal there follows an answer to the first.
      await cluster.until(() => other.asked.length === 2);
      lock.check();
      assert.equal(cluster.holder("orders")?.token, String(lock.token));
    });
  }
});

test("a lock is lost in an event loop that is blocked for too long, before anything else runs", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 300 });
  const { signal } = lock;
  let isTold = false;
  signal.addEventListener("abort", () => {
    isTold = true;
  });
  const end = performance.now() + 301;
  while (performance.now() < end);
  assert.equal(signal.aborted, true);
  assert.equal(isTold, true);
  assert.throws(() => signal.throwIfAborted(), { name: "LockLostError", reason: "expired" });
  assert.throws(() => lock.check(), { name: "LockLostError", reason: "expired" });
});

test("a lock is renewed while a test freezes the time", async () => {
  await using cluster = await FakeCluster.start(1);
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, ["--input-type=module", "-e", FROZEN], { env, stdio: ["pipe", "inherit", "inherit"] });
  // The third request follows after a pause.
  await cluster.until(() => (cluster.nodes[0]?.asked.length ?? 0) >= 3);
  program.stdin.end();
  assert.deepEqual(await once(program, "exit"), [0, null]);
});

test("a laptop that slept has lost its lock, and is told without being asked", async () => {
  await using cluster = await FakeCluster.start(1);
  const { keeper, sleep } = await keep(cluster.nodes[0]?.address ?? "");
  assert.equal((await keeper.settled).is, "held");
  const told = new Promise<void>((resolve) => {
    keeper.onLoss = resolve;
  });
  sleep(60_000);
  await told;
  await keeper.over;
  assert.equal(cluster.holder("orders"), undefined);
});

test("who stands in line and sleeps for too long stands in line anew", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const lock = await locks.acquire("orders");
  const waiting = locks.acquire("orders");
  await cluster.until(() => cluster.holds.size === 2);
  const [, sleeper] = cluster.holds.values();
  Object.assign(sleeper ?? {}, { state: "lost", reason: "expired" });
  await cluster.until(() => cluster.holds.size === 3);
  await lock.release();
  await (await waiting).release();
});

test("when no node is there at all, the error says what was tried", async () => {
  await using cluster = await FakeCluster.start(1);
  const address = cluster.nodes[0]?.address ?? "";
  await cluster.nodes[0]?.end();
  const { keeper, sleep } = await keep(address);
  await cluster.until(() => keeper.problem !== "");
  sleep(10_000);
  const { message } = errorOf(await keeper.settled, ["orders"], keeper.problem);
  assert.match(message, new RegExp(`^cannot acquire orders: no node is available \\(http://${address}: .*ECONNREFUSED`));
});

test("an expiry is blamed on a node only if the client was running", () => {
  const messageAfterFailure = (failedAt: number) => {
    const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, waits: true }, 1, 0);
    const text = '{"state": "held", "ttl_ms": 30000, "locks": [{"name": "orders", "token": "1"}]}';
    hold.answered(hold.next(0)?.number ?? 0, { status: 200, text }, 0);
    hold.failed(hold.next(1_000)?.number ?? 0, "ECONNRESET", failedAt);
    hold.look(60_000);
    return errorOf(hold.state, ["orders"], hold.problem?.why ?? "").message;
  };
  assert.equal(messageAfterFailure(2_000), "lost orders: the lease was not renewed in time (ECONNRESET)");
  for (const late of [29_900, 60_000]) assert.match(messageAfterFailure(late), /may have been paused/);
});

test("what a node says is told before what is wrong with the others, also if it comes late", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, waits: true }, 2, 0);
  const [first, second] = [hold.next(0), hold.next(3_000)];
  assert(first && second);
  hold.failed(second.number, "ECONNREFUSED", 3_000);
  assert.equal(hold.problem?.why, "request timed out");
  hold.answered(first.number, { status: 503, text: '{"reason": "NO_LEADER", "message": "no majority"}' }, 5_000);
  hold.look(13_000);
  const { message } = errorOf(hold.state, ["orders"], hold.problem?.why ?? "");
  assert.equal(message, "cannot acquire orders: no node is available (HTTP 503, no majority)");
});

test("who only tries hears sooner that no node answers", () => {
  const ends = [true, false].map((waits) => {
    const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, waits }, 1, 0);
    let now = 0;
    for (hold.next(now); hold.state.is === "waiting"; hold.next(now)) now = hold.wakeAt;
    assert.equal(hold.state.is, "failed");
    return now;
  });
  // The first answer is late after 2,500.
  assert.deepEqual(ends, [12_500, 5_000]);
});

test("a deadlock says who waits for which lock", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, waits: true }, 1, 0);
  const waiters = [
    { session: "0000000000000000", actor: "5e1f/w1", owner: "ann@web-1:7", waits_for: "orders" },
    { session: "0000000000000a02", actor: null, owner: "bob", waits_for: "stock" },
  ];
  const text = JSON.stringify({ state: "refused", reason: "deadlock", cycle: waiters });
  hold.answered(hold.next(0)?.number ?? 0, { status: 200, text }, 0);
  const { message } = errorOf(hold.state, ["orders"], "");
  assert.equal(message, "waiting for orders would deadlock: ann@web-1:7 in w1 waits for orders, bob waits for stock");
});

test("a release that finds no node does not hold up its program", async () => {
  await using cluster = await FakeCluster.start(1);
  const lock = await new Locks({ nodes: cluster.addresses }).acquire("orders", { ttlMs: 600 });
  await cluster.nodes[0]?.end();
  await lock.release();
  assert.equal(lock.signal.aborted, false);
});

test("a program ends before its locks do if no node hears that it has released them", async () => {
  await using cluster = await FakeCluster.start(3);
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, ["--input-type=module", "-e", PROGRAM], { env, stdio: ["pipe", "inherit", "inherit"] });
  await cluster.until(() => ["orders", "stock", "prices"].every((name) => cluster.holder(name)));
  for (const node of cluster.nodes) node.manner = "hangs";
  program.stdin.end();
  assert.deepEqual(await once(program, "exit"), [0, null]);
  await cluster.changed(0);
  assert(cluster.holder("orders"));
});
