// Tests that inspect or drop the WebSocket messages of a client on the fake's in-memory network.

import assert from "node:assert/strict";
import { test } from "node:test";

import type { Network } from "../src/connection/network.js";
import { Locks } from "../src/index.js";
import { LockTable } from "../src/testing/lock-table.js";
import { createMemoryNetwork } from "../src/testing/memory-network.js";

/** Returns a client whose messages are delivered only if `accepts` returns true. */
function connect(accepts: (message: string) => unknown): Locks {
  const memory = createMemoryNetwork(new LockTable());
  const open: Network["open"] = (...parameters) => {
    const socket = memory.open(...parameters);
    return { ...socket, send: (message) => accepts(message) && socket.send(message) };
  };
  const settings = { nodes: ["http://fake.invalid"], namespace: undefined, token: undefined, ca: undefined, owner: undefined };
  return new Locks({}, { settings, network: { ...memory, open, byteLength: (text) => Buffer.byteLength(text) } });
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
