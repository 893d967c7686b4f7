// Tests for `releaseInBackground` and `close`.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";

import { Locks } from "../src/index.js";
import { FakeCluster } from "./fake-cluster.js";

/** The built client, relative to the compiled tests. */
const CLIENT_URL = new URL("../../dist/esm/index.js", import.meta.url);

test("only acquires of the same lock or actor wait for a background release", async () => {
  await using cluster = await FakeCluster.start(1);
  await using locks = new Locks({ nodes: cluster.addresses });
  const resume = cluster.delayReleases();
  await locks.request(["orders", "stock"], { actor: "ann" }, (lock) => {
    lock.releaseInBackground();
    assert.throws(() => lock.check(), { reason: "released" });
  });
  const stop = new AbortController();
  const cancelled = locks.acquire("orders", { signal: stop.signal });
  const waiting = [locks.acquire("stock", { ifAvailable: true }), locks.acquire("prices", { actor: "ann" })];
  (await locks.acquire("other")).releaseInBackground();
  stop.abort();
  await assert.rejects(cancelled, { name: "AbortError" });
  assert.equal(cluster.holds.size, 2);
  resume();
  for (const lock of await Promise.all(waiting)) (lock ?? assert.fail("the try-lock was denied")).releaseInBackground();
  await locks.close();
  assert([...cluster.holds.values()].every(({ reason }) => reason === "released"));
});

test("an acquire fails as unreachable if a pending release cannot reach a node", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const lock = await locks.acquire("orders", { ttlMs: 3_600_000 });
  await cluster.nodes[0]?.stop();
  lock.releaseInBackground();
  await assert.rejects(locks.acquire("orders", { ifAvailable: true }), { reason: "unreachable", message: /earlier release/ });
});

test("a background release keeps the lock for atLeastMs", async () => {
  await using cluster = await FakeCluster.start(1);
  const locks = new Locks({ nodes: cluster.addresses });
  const stop = new AbortController();
  await locks.request("report", { atLeastMs: 3_600_000, signal: stop.signal }, (lock) => lock.releaseInBackground());
  assert.equal(await locks.acquire("report", { ifAvailable: true }), null);
  stop.abort();
  await cluster.waitUntil(() => cluster.holder("report") === undefined);
});

for (const ending of ["", "process.exit()"]) {
  test(`a background release is sent before ${ending || "a normal exit"}`, async () => {
    await using cluster = await FakeCluster.start(1);
    const program = `import { locks } from "${CLIENT_URL}"; (await locks.acquire("orders")).releaseInBackground(); ${ending}`;
    const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join() };
    await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], { env });
    await cluster.waitUntil(() => cluster.holder("orders") === undefined);
    assert.equal([...cluster.holds.values()][0]?.reason, "released");
  });
}
