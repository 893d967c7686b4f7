"use strict";
// Incidents in which the console could report safety or success that does not exist. See scenario.js.

const assert = require("node:assert/strict");
const scenario = require("./scenario.js");

const { confirmForceRelease, eventually, findLeader, json, leasehold, nodes, open, openForceRelease, screenshot, start } = scenario;
const { enqueue, openCancelWait } = scenario;

/** Makes the page's responses from /v1/lock late, and waits until the page has received one and has sent the request after it. */
function awaitLateLockResponse(page, delayMs) {
  return page.evaluate(`new Promise((resolve) => {
    const send = fetch;
    let hasResponded = false;
    globalThis.fetch = async (path, request) => {
      if (path !== "v1/lock") return send(path, request);
      if (hasResponded) {
        globalThis.fetch = send;
        resolve();
        return send(path, request);
      }
      const response = await send(path, request);
      await new Promise((resume) => setTimeout(resume, ${delayMs}));
      hasResponded = response.ok;
      return response;
    };
  })`);
}

/** Opens the console on the leader, sends that node the signal, and checks that nothing looks healthy any more. */
async function loseServingNode(signal, picture) {
  const leader = await findLeader();
  await leasehold("acquire job --ttl 1h --owner alice");
  const page = await open("view=cluster&lock=job", leader);
  await page.until(".list", "3 of 3");
  await page.until(".renewal", "Never renewed");
  process.kill(leader.pid, signal);
  await page.until(".outage", `Node ${leader.id}, which serves this page, is not responding`, "out of date");
  await page.until(".health", `Node ${leader.id} is unreachable`);
  assert.doesNotMatch(await page.text(".list"), /3 of 3|leader|consistent/i);
  assert.equal(await page.text(".health i.down"), `${leader.id}`);
  assert.equal(await page.count(".health i.unknown"), 2);
  assert.equal(await page.evaluate(`getComputedStyle(document.querySelector("main")).filter`), "grayscale(1)");
  await page.until(".renewal", "Last renewal unknown");
  await screenshot(page, picture);
  return { page, leader };
}

scenario.run({
  async status_error() {
    const page = await open("view=cluster", await findLeader());
    await page.until(".list", "3 of 3");
    await page.evaluate(`{
      const send = fetch;
      const body = JSON.stringify({ reason: "NOT_READY", message: "the node is busy" });
      globalThis.fetch = async (path, request) => (path === "v1/cluster" ? new Response(body, { status: 503 }) : send(path, request));
      true;
    }`);
    await page.until(".health", "Cluster state unknown: the node is busy");
    await page.until(".outage", "reports an error", "out of date");
  },

  async never_renewed() {
    await leasehold("acquire job --ttl 1h --owner alice");
    const leader = await findLeader();
    const follower = nodes.find((node) => node !== leader);
    const page = await open("lock=job", follower);
    await page.until(".renewal", "Never renewed (TTL 1 h)");
    // Both faults move the expiry later on the browser's clock, just as a renewal does.
    await awaitLateLockResponse(page, 800);
    assert.match(await page.text(".renewal"), /^Never renewed/);
    process.kill(leader.pid, "SIGSTOP");
    await page.until(".health", `Node ${leader.id} unreachable`);
    await awaitLateLockResponse(page, 0);
    await page.until(".renewal", "Never renewed (TTL 1 h)");
    await screenshot(page, "1-never-renewed");
  },

  async frozen_holder() {
    const holder = start("lock job --ttl 30s --owner alice -- cat");
    const lease = async () => (await json("get job")).holders[0];
    await eventually("a renewal", async () => (await lease())?.renewed);
    const before = await open("lock=job");
    assert.doesNotMatch(await before.until(".renewal", "Last renewed", "(TTL 30 s)"), /stopped/);
    holder.kill("SIGSTOP");
    await eventually("a missed renewal", async () => (await lease()).left_ms < 15_000);
    // This tab has never seen a renewal.
    const page = await open("lock=job");
    await page.until(".renewal.bad", "Last renewed 2", "s ago (TTL 30 s) and seems to have stopped");
    await screenshot(page, "2-frozen-holder");
  },

  async permit_goes_to_waiter() {
    const acquire = (owner) => `acquire gpus --permits 1 --limit 3 --ttl 1h --owner ${owner}`;
    for (const owner of ["alice", "bob", "carol"]) await leasehold(acquire(owner));
    start(acquire("dave"));
    const page = await open("lock=gpus");
    await page.until(".waiter", "dave");
    assert.match(await openForceRelease(page, "alice"), /bob and carol still hold permits.*dave is next/s);
    await confirmForceRelease(page);
    const outcome = await page.until(".outcome", "now holds");
    assert.equal(outcome.trim(), "Released from alice. dave now holds 1 of 3 permits. bob and carol still hold permits.");
    await screenshot(page, "3-permit-goes-to-waiter");
  },

  async shrinking_pool() {
    const acquire = (owner, permits) => `acquire gpus --permits ${permits} --limit 9 --ttl 1h --owner ${owner}`;
    await leasehold("semaphore set gpus --limit 4");
    const page = await open("view=locks&lock=gpus");
    await page.until(".panel", "limit 4", "0 of 4 permits in use", "Not held");
    for (const [owner, permits] of Object.entries({ alice: 2, bob: 1, carol: 1 })) await leasehold(acquire(owner, permits));
    await leasehold("semaphore set gpus --limit 3 --exclude 2");
    await enqueue("gpus", acquire("large", 3));
    await enqueue("gpus", acquire("small", 1));
    await page.until(".locks tbody", "sharing 4 of 2 permits", "limit 3, slot 2 excluded, slots 2, 3 draining");
    await page.until(".holder", "alice has held 2 of 2 permits", "slots", "0, 1");
    await page.until(".panel", "bob has held 1 of 2", "slot 2 draining", "small is blocked by", "Queue (2)", "large", "Oversized", "small");
    await page.until(".history", "carol 1 permit");
    assert.doesNotMatch(await page.text("main"), /of 9/);
    await screenshot(page, "8-shrinking-pool");

    assert.match(await openForceRelease(page, "carol"), /No permit becomes available, because the pool has shrunk.*small is next/s);
    await confirmForceRelease(page);
    await page.until(".panel", "Released from carol", "3 of 2 permits in use, slot 2 draining", "Queue (2)");

    await leasehold("semaphore set gpus --limit 0");
    await page.until(".locks tbody", "paused, slots 0–2 draining");
    await page.until(".panel .pool", "paused", "3 permits in use");
    assert.equal(await page.count(".chain"), 0);
    await screenshot(page, "8-paused-pool");

    await leasehold("semaphore set gpus --limit 8");
    await page.until(".panel", "7 of 8 permits in use", "large has held 3 of 8 permits", "3–5", "Queue (empty)");
  },

  async what_remains() {
    for (const owner of ["alice", "bob"]) await leasehold(`acquire catalog --shared --ttl 1h --owner ${owner}`);
    await leasehold("acquire delayed --lock-delay 1m --ttl 1h --owner alice");
    await leasehold("acquire plain --min-hold 1h --ttl 1h --owner alice");
    for (const [name, predicted, reported] of [
      ["catalog", "bob still holds the lock", "bob still holds the lock"],
      ["delayed", "cannot be acquired for 1 min (lock delay)", "cannot be acquired for another"],
      ["plain", "the lock will be free", "It is now free"],
    ]) {
      const page = await open(`lock=${name}`);
      const dialog = await openForceRelease(page, "alice");
      assert.ok(dialog.includes(predicted) && dialog.includes("free") === (name === "plain"), dialog);
      await screenshot(page, `4-${name}-before`);
      await confirmForceRelease(page);
      await page.until(".outcome", "Released from alice", reported);
      await screenshot(page, `4-${name}-after`);
    }
  },

  killed_serving_node: () => loseServingNode("SIGKILL", "5-killed-node"),

  async frozen_serving_node() {
    const { page, leader } = await loseServingNode("SIGSTOP", "5-frozen-node");
    process.kill(leader.pid, "SIGCONT");
    await page.until(".list", "3 of 3");
    assert.equal(await page.count("[data-void]"), 0);
  },

  async failed_and_running() {
    await leasehold("track cron/*");
    await assert.rejects(leasehold("lock cron/backup --owner host-a -- false"));
    start("lock cron/backup --owner host-b -- cat");
    for (const view of ["tracked", "overview"]) {
      const page = await open(`view=${view}`);
      assert.equal(await page.until(".current-run", "running"), "running on host-b");
      assert.match(await page.text(".last-run"), /^last run failed +on host-a$/);
      await screenshot(page, `6-failed-and-running-${view}`);
    }
  },

  async no_password() {
    await leasehold("acquire job --ttl 1h --owner alice");
    const page = await open("lock=job");
    await openForceRelease(page, "alice");
    await page.until("dialog[open]", "no console password", "console-password-file", "leasehold force-release");
    assert.equal(await page.count("dialog[open] input, dialog[open] .act"), 0);
    await screenshot(page, "7-no-password");
    await page.press("Escape");
    // A token with the role `use` could cancel a wait, so this dialog keeps its field.
    await enqueue("job", "lock job --owner bob -- true");
    assert.match(await openCancelWait(page, "bob"), /no console password.*Access token.*leasehold cancel --owner bob job/s);
  },
});
