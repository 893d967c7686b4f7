"use strict";
// Everyday use of the console: signing in, searching, paging, and confirming an action. See scenario.js.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const scenario = require("./scenario.js");

const { confirmForceRelease, eventually, json, leasehold, nodes, open, openForceRelease, screenshot } = scenario;
const { confirmCancelWait, enqueue, openCancelWait } = scenario;

const PHONE = { width: 360, height: 740, deviceScaleFactor: 1, mobile: true };

/** Acquires the locks jobs/0000, jobs/0001 and so on. */
async function acquireMany(count) {
  const names = Array.from({ length: count }, (_, index) => `jobs/${String(index).padStart(4, "0")}`);
  while (names.length) await leasehold(`acquire ${names.splice(0, 60).join(" ")} --ttl 1h --owner worker`);
}

scenario.run({
  async identity() {
    const grant = async (name, role) => (await leasehold(`access grant ${name} --role ${role} --namespace *`)).trim();
    const [viewer, boss] = [await grant("viewer", "read"), await grant("boss", "admin")];
    await leasehold("acquire job --ttl 1h --owner alice");
    await leasehold("session open --ttl 1h --owner bob");
    const page = await open("lock=job");
    await page.fill(".gate input", viewer);
    await page.press("Enter");
    await page.until(".account", "Signed in as viewer");

    await openForceRelease(page, "alice");
    await page.fill("dialog[open] [name=reason]", "stuck");
    await page.press("Enter");
    await confirmForceRelease(page, { credential: boss });
    await page.until(".outcome", "Released from alice");
    assert.deepEqual(await page.evaluate("Object.values(sessionStorage)"), [viewer]);

    await page.evaluate(`location.hash = "#view=sessions"`);
    await page.click(".sessions [data-row]");
    await page.until("dialog[open]", "requires an admin token");
    await screenshot(page, "identity");
    await page.click("dialog[open] footer [type=button]");
    await eventually("a closed dialog", async () => !(await page.count("dialog form:not([method])")));
    await page.until(".account", "Signed in as viewer");

    await page.click(".sessions [data-row]");
    await page.fill("dialog[open] [name=secret]", boss);
    await page.press("Enter");
    await page.until(".account", "Signed in as boss");
    await Promise.all([page.nextLoad(), page.call("Page.reload")]);
    await page.click(".sessions [data-row]");
    await page.until("dialog[open]", "Close the session of bob");
    await page.click("dialog[open] .act");
    await page.until(".outcome:focus", "Closed the session of bob");
  },

  async cancel_wait() {
    await leasehold("acquire deploy --ttl 1h --owner release");
    const outdated = [];
    for (const _ of [1, 2]) outdated.push(await enqueue("deploy", "lock deploy --owner ci -- true"));
    await enqueue("deploy", "lock deploy --priority 10 --owner hotfix -- true");
    const page = await open("lock=deploy");
    await page.until(".panel", "Queue (3)", "hotfix", "priority 10", "ci", "ci");
    await page.press("c");
    await page.until("dialog[open]", "Cancel the wait of hotfix for deploy in namespace default?", "1 of 3 waiters");
    await page.press("Escape");
    await eventually("a closed dialog", async () => !(await page.count("dialog form:not([method])")));

    await page.call("Emulation.setDeviceMetricsOverride", PHONE);
    assert.ok(await page.evaluate(`document.documentElement.scrollWidth <= ${PHONE.width}`));
    await screenshot(page, "queue-on-phone");
    assert.match(await openCancelWait(page, "ci"), /2 of 3 waiters/);
    await confirmCancelWait(page, "wrong");
    await page.until("dialog[open] [role=alert]", "Enter an access token");
    await screenshot(page, "cancel-on-phone");
    await confirmCancelWait(page);
    await page.until(".outcome:focus", "Cancelled 2 waits of ci.");
    await page.until(".panel", "release has held", "Queue (1)", "hotfix");
    for (const child of outdated) await eventually("a failed command", () => child.exitCode && /for \W?deploy\W? was cancelled/.test(child.errors));

    // The waiter is granted the lock while the dialog is open.
    await enqueue("deploy", "lock deploy --priority 20 --owner late -- cat");
    await openCancelWait(page, "late");
    await leasehold(`release deploy ${(await json("get deploy")).holders[0].token}`);
    await page.until("dialog[open]", "late is no longer queued");
    await confirmCancelWait(page);
    await page.until(".outcome:focus", "Nothing was cancelled", "A client with this owner holds the lock");
    assert.equal((await json("get deploy")).holders[0].owner, "late");
  },

  async cancel_as_principal() {
    const grant = async (name, role) => (await leasehold(`access grant ${name} --role ${role} --namespace *`)).trim();
    const [ours, theirs] = [await grant("ours", "use"), await grant("theirs", "use")];
    await leasehold("acquire deploy --ttl 1h --owner release");
    for (const token of [ours, theirs]) await enqueue("deploy", "lock deploy --owner ci -- true", token);
    const page = await open("lock=deploy");
    await page.fill(".gate input", ours);
    await page.press("Enter");
    await page.until(".account", "Signed in as ours");

    await openCancelWait(page, "ci");
    assert.equal(await page.count("dialog[open] input"), 0);
    await page.click("dialog[open] .act");
    await page.until("dialog[open]", "1 of 1 waiter", "Cancelled 1 wait. 1 waiter of another principal is still queued");
    await screenshot(page, "cancel-denied");
    await confirmCancelWait(page, await grant("boss", "admin"));
    await page.until(".outcome:focus", "Cancelled 2 waits of ci.");
    assert.deepEqual(await page.evaluate("Object.values(sessionStorage)"), [ours]);
  },

  async search() {
    await leasehold("acquire invoices jobs/1 jobs/2 --ttl 1h --owner alice");
    const page = await open("view=cluster");
    await page.call("Emulation.setDeviceMetricsOverride", PHONE);
    await page.fill("#find", "j");
    await page.until(".list .command", " j");
    await page.type("obs");
    await page.press("Enter");
    await page.until(".list", "jobs/1", "jobs/2", "Open the lock named exactly jobs");
    await page.evaluate("history.back()");
    await page.until(".list h2", "Cluster");

    await page.fill("#find", "inv");
    await page.press("Enter");
    await page.until("#lock", "invoices");
    await page.fill("#find", "jobs");
    await page.until(".locks tbody", "jobs/1");
    assert.ok(await page.evaluate(`document.querySelector(".locks").checkVisibility()`));
    await screenshot(page, "search-on-phone");
  },

  async longest_held() {
    await leasehold("acquire zebra --ttl 1h --owner oldest");
    await acquireMany(1_100);
    const page = await open("view=overview");
    await page.until('[aria-label="Longest held"]', "1101 locks held");
    await page.until('[aria-label="Longest held"] tbody tr', "zebra", "oldest");
    await screenshot(page, "longest-held");
  },

  async request_in_flight() {
    await leasehold("acquire job --ttl 1h --owner alice");
    const page = await open("lock=job");
    await openForceRelease(page, "alice");
    await page.fill("dialog[open] [name=reason]", "ä".repeat(257));
    assert.match(await page.evaluate("document.activeElement.validationMessage"), /514 bytes, but the limit is 512/);
    process.kill(nodes[0].pid, "SIGSTOP");
    await confirmForceRelease(page, { reason: "ä".repeat(256) });
    await page.until("dialog[open] button:disabled", "Cancel");
    await page.press("Escape");
    await page.press("Escape");
    assert.equal(await page.count("dialog[open]"), 1);
    process.kill(nodes[0].pid, "SIGCONT");
    await page.until(".outcome:focus", "Released from alice");
  },

  async own_polls() {
    await leasehold("acquire busy --ttl 1h");
    const page = await open("lock=idle");
    await page.until(".panel", "Not held");
    await page.evaluate(`location.hash = "#view=top"`);
    assert.doesNotMatch(await page.until('[aria-label="Busiest locks"] tbody', "busy"), /idle/);
  },

  async reload_and_stale_notice() {
    await acquireMany(120);
    const page = await open("view=locks");
    await page.click(".pages button:last-child");
    await page.until(".locks tbody tr", "jobs/0100");
    await Promise.all([page.nextLoad(), page.call("Page.reload")]);
    await page.until(".locks tbody tr", "jobs/0100");
    await page.until(".pages", "Page 2");
    await page.fill("#find", "jobs/00");
    await page.until(".locks tbody tr", "jobs/0000");

    await page.call("Emulation.setDeviceMetricsOverride", { ...PHONE, width: 280 });
    await page.cutOff(true);
    await page.until(".list .age", "Last updated", "unreachable");
    const isCutOff = await page.evaluate(`((age) => age.scrollWidth > age.clientWidth)(document.querySelector(".list .age"))`);
    assert.equal(isCutOff, false);
    await screenshot(page, "stale-on-phone");
  },

  async loss_keeps_ageing() {
    const PAUSE_MS = 5_000;
    const { token } = await json("acquire job");
    await leasehold(`release job ${token}`);
    // Log time stands still in a frozen cluster as in an idle one, and does so at once instead of after a minute.
    process.kill(nodes[0].pid, "SIGSTOP");
    await sleep(PAUSE_MS);
    process.kill(nodes[0].pid, "SIGCONT");
    const { ago_ms } = (await json("get job")).last_lost;
    assert.ok(ago_ms > PAUSE_MS - 1_000, `${ago_ms} ms`);
    assert.match(await (await open("lock=job")).until(".before", "ago"), /released ([4-9] s|\d\d s|\d+ min)/);
  },
});
