// Tests in a real browser, whose tabs load the built client from a fake node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Browser, findChromium } from "./browser.js";
import { FakeCluster } from "./fake-cluster.js";

const ACQUIRE_SCRIPT = "locks.acquire('orders').then((taken) => { globalThis.lock = taken; return String(taken.token); })";
const program = findChromium();

test("locks work across browser tabs", { skip: program ? false : "Chromium is not installed" }, async (context) => {
  await using cluster = await FakeCluster.start(1);
  await using browser = new Browser(program ?? "");
  const url = `http://${cluster.addresses[0]}/`;

  await context.test("the second tab acquires the lock after the first releases it", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    assert.equal(await first.run(ACQUIRE_SCRIPT), "1");
    const waiting = second.run(ACQUIRE_SCRIPT);
    await cluster.waitUntil(() => cluster.holds.size === 2);
    await first.run("lock.release()");
    assert.equal(await waiting, "2");
    await second.run("lock.release()");
  });

  await context.test("closing a page releases its lock", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    const token = await first.run(ACQUIRE_SCRIPT);
    const waiting = second.run(ACQUIRE_SCRIPT);
    await first.close();
    await waiting;
    const hold = [...cluster.holds.values()].find((each) => each.token === token);
    assert.equal(hold?.reason, "released");
    await second.run("lock.release()");
  });

  await context.test("the token is sent in the subprotocol of the WebSocket", async () => {
    const [node] = cluster.nodes;
    assert(node);
    const tab = await browser.open(url);
    Object.assign(node, { token: "lht_t", plainRequests: 0 });
    await tab.run("new Locks({ token: 'lht_t' }).request('stock', () => {})");
    assert.equal(node.plainRequests, 0);
    node.token = undefined;
  });

  await context.test("plain requests are used if the upgrade is rejected", async () => {
    const tab = await browser.open(url);
    for (const node of cluster.nodes) node.upgrade = "rejects";
    await tab.run("locks.request('stock', () => {})");
    for (const node of cluster.nodes) node.upgrade = "accepts";
  });

  await context.test("reads and reentrant locks work in a page", async () => {
    const tab = await browser.open(url);
    await tab.run("void (globalThis.task = locks.reentrant())");
    assert.equal(await tab.run("task.request('a', () => task.request('a', async () => (await locks.get('a')).isHeld))"), true);
  });

  await context.test("a tab that is frozen past the TTL loses its lock", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    await first.run(ACQUIRE_SCRIPT.replace("'orders'", "'orders', { ttlMs: 500 }"));
    await first.call("Page.setWebLifecycleState", { state: "frozen" });
    await second.run(ACQUIRE_SCRIPT);
    await first.call("Page.setWebLifecycleState", { state: "active" });
    assert.equal(await first.run("lock.signal.aborted && lock.signal.reason.reason"), "expired");
    await second.run("lock.release()");
  });
});
