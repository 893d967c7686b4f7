// Tabs of a real browser, which load the built client from the node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Browser, chromium } from "./browser.js";
import { FakeCluster } from "./cluster.js";

const TAKE = "locks.acquire('orders').then((taken) => { globalThis.lock = taken; return String(taken.token); })";
const program = chromium();

test("tabs of a browser share a lock", { skip: program ? false : "there is no chromium" }, async (context) => {
  await using cluster = await FakeCluster.start(1);
  await using browser = new Browser(program ?? "");
  const url = `http://${cluster.addresses[0]}/`;

  await context.test("the second tab has it after the first", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    assert.equal(await first.run(TAKE), "1");
    const waiting = second.run(TAKE);
    await cluster.until(() => cluster.holds.size === 2);
    await first.run("lock.release()");
    assert.equal(await waiting, "2");
    await second.run("lock.release()");
  });

  await context.test("a page that is closed gives it back", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    const token = await first.run(TAKE);
    const waiting = second.run(TAKE);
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

  await context.test("a tab that was frozen for too long has lost it", async () => {
    const [first, second] = [await browser.open(url), await browser.open(url)];
    await first.run(TAKE.replace("'orders'", "'orders', { ttlMs: 500 }"));
    await first.call("Page.setWebLifecycleState", { state: "frozen" });
    await second.run(TAKE);
    await first.call("Page.setWebLifecycleState", { state: "active" });
    assert.equal(await first.run("lock.signal.aborted && lock.signal.reason.reason"), "expired");
    await second.run("lock.release()");
  });
});
