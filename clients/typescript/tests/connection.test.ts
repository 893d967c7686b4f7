// Tests that inspect or drop the WebSocket messages of a client on the fake's in-memory network.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Clock } from "../src/common/clock.js";
import type { Network } from "../src/connection/network.js";
import { Request } from "../src/connection/request.js";
import { Transport } from "../src/connection/transport.js";
import { Locks, type LocksOptions } from "../src/index.js";
import { CONNECT_TIMEOUT_MS } from "../src/selection/constants.js";
import { LockTable } from "../src/testing/lock-table.js";
import { createMemoryNetwork } from "../src/testing/memory-network.js";
import { until } from "./steps.js";

const settings = { nodes: ["http://fake.invalid"], namespace: undefined, token: undefined, ca: undefined, owner: undefined };

/** Returns a client whose messages are delivered only if `accepts` returns true. */
function connect(accepts: (message: string) => unknown, options: LocksOptions = {}): Locks {
  const memory = createMemoryNetwork(new LockTable());
  const open: Network["open"] = (...parameters) => {
    const socket = memory.open(...parameters);
    return { ...socket, send: (message) => accepts(message) && socket.send(message) };
  };
  return new Locks(options, { settings, network: { ...memory, open, byteLength: (text) => Buffer.byteLength(text) } });
}

test("requests are batched up to 64 KiB", async () => {
  const sizes: number[] = [];
  const locks = connect((message) => sizes.push(Buffer.byteLength(message)));
  await Promise.all(Array.from({ length: 40 }, (_, number) => locks.request(`${number}`, { value: "€".repeat(1_300) }, Boolean)));
  assert(Math.max(...sizes) > 60_000 && Math.max(...sizes) <= 65_536, sizes.join());
});

test("an actor's acquire waits for its background release of another lock", async () => {
  let dropsReleases = true;
  const locks = connect((message) => !(dropsReleases && message.includes('"release"')));
  (await locks.acquire("orders", { actor: "ann", ttlMs: 3_000 })).releaseInBackground();
  const next = locks.request("stock", { actor: "ann" }, () => dropsReleases);
  const other = await locks.acquire("prices", { actor: "bob" });
  dropsReleases = false;
  assert.equal(await next, false);
  await other.release();
});

test("an unconfirmed release is logged, and does not make its actor deadlock with itself", async (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  const locks = connect((message) => !message.includes('"release"'));
  await locks.request("orders", { actor: "ann" }, Boolean);
  assert.match(warn.mock.calls[0]?.arguments[0], /no node has confirmed the release of orders/);
  await assert.rejects(locks.acquire("orders", { actor: "ann", signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
});

test("the wait message names the failing node", async () => {
  const stop = new AbortController();
  const locks = connect(() => false, { onWait: (message) => stop.abort(new Error(message)) });
  const message = /^waiting for orders: retrying after a failure at http:\/\/fake\.invalid: /;
  await assert.rejects(locks.acquire("orders", { signal: stop.signal }), { message });
});

test("a holder opens a loss poll over plain HTTP only if the runtime has connections to spare", async () => {
  const callsUntilSecondRenewal = async (optionalLongPollsMax: number) => {
    const memory = createMemoryNetwork(new LockTable());
    const calls: string[] = [];
    const open: Network["open"] = (_target, _token, listener) => {
      queueMicrotask(() => {
        listener.connected();
        listener.closed("closed");
      });
      return { send() {}, keepProcessAlive() {}, close() {} };
    };
    const post: Network["post"] = (target, request, ...rest) => {
      calls.push(request.call);
      return memory.post(target, request, ...rest);
    };
    const locks = new Locks({}, { settings, network: { ...memory, open, post, optionalLongPollsMax } });
    await using _ = await locks.acquire("orders", { ttlMs: 4_000 });
    await until("the lock is renewed twice", () => calls.filter((call) => call === "hold").length > 2);
    return new Set(calls);
  };
  const calls = await Promise.all([0, 1].map(callsUntilSecondRenewal));
  assert.deepEqual(calls, [new Set(["hold"]), new Set(["hold", "await-loss"])]);
});

test("the first acquire tries the second address of a name without a backoff", async () => {
  const memory = createMemoryNetwork(new LockTable());
  const events: string[] = [];
  const open: Network["open"] = (target, token, listener) => {
    events.push(`${target.ip}`);
    if (target.ip !== "::1") return memory.open(target, token, listener);
    queueMicrotask(() => listener.closed("closed"));
    setImmediate(() => events.push("next turn"));
    return { send() {}, keepProcessAlive() {}, close() {} };
  };
  await new Locks({}, { settings, network: { ...memory, open, resolve: async () => ["::1", "127.0.0.1"] } }).request("orders", Boolean);
  assert.deepEqual(events.slice(0, 2), ["::1", "127.0.0.1"]);
});

test("an address that drops all packets is abandoned once another address of its name has connected", async () => {
  const memory = createMemoryNetwork(new LockTable());
  const events: string[] = [];
  const open: Network["open"] = (target, token, listener) => {
    events.push(`${target.ip}`);
    if (target.ip !== "::1") return memory.open(target, token, listener);
    setTimeout(() => events.push("half of the timeout"), CONNECT_TIMEOUT_MS / 2);
    return { send() {}, keepProcessAlive() {}, close: () => events.push("closed") };
  };
  await new Locks({}, { settings, network: { ...memory, open, resolve: async () => ["::1", "127.0.0.1"] } }).request("orders", Boolean);
  assert.deepEqual(events.slice(0, 3), ["::1", "127.0.0.1", "closed"]);
});

test("a slow handshake that no request waits for is not abandoned", async () => {
  const memory = createMemoryNetwork(new LockTable());
  const events: string[] = [];
  let connectFirst = () => {};
  const open: Network["open"] = (target, token, listener) => {
    if (target.ip !== "::1") {
      events.push("dialing");
      // By then, this handshake is slow too.
      setTimeout(() => connectFirst(), 300);
      return { send() {}, keepProcessAlive() {}, close: () => events.push("closed") };
    }
    let socket: ReturnType<Network["open"]> | undefined;
    connectFirst = () => {
      socket = memory.open(target, token, listener);
    };
    return { send: (text) => socket?.send(text), keepProcessAlive() {}, close() {} };
  };
  const locks = new Locks({}, { settings, network: { ...memory, open, resolve: async () => ["::1", "127.0.0.1"] } });
  const keepAlive = setInterval(() => {}, 1000);
  await locks.request("orders", Boolean).finally(() => clearInterval(keepAlive));
  assert.deepEqual(events, ["dialing"]);
});

test("a copy of a transport uses the known addresses while DNS fails", async () => {
  const [clock, memory] = [new Clock(), createMemoryNetwork(new LockTable())];
  const send = (transport: Transport) =>
    new Promise((resolve) => {
      const spec = { call: "release", body: '{"id":"a"}', kind: "ongoing", waitMs: 0, sentAt: clock.now() } as const;
      transport.send(new Request({ responded: (_, { status }) => resolve(status), failed: (_, failure) => resolve(failure) }, spec));
    });
  const original = Transport.create(settings, clock, { ...memory, resolve: async () => ["127.0.0.1"] });
  const beforeLookup = original.learned;
  assert.equal(await send(original), 200);
  assert.notEqual(original.learned, beforeLookup);
  const copy = Transport.create(settings, clock, { ...memory, resolve: () => Promise.reject(new Error("no DNS")) }, original.learned);
  assert.equal(await send(copy), 200);
});
