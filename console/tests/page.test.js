// Tests the page in a real browser against fake.js, mainly to check that it never shows data from a previous namespace, search or token.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";

function findChromium() {
  try {
    return process.env.LEASEHOLD_CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  } catch {
    return undefined;
  }
}

const program = findChromium();
/** A page expression that resolves once pending updates have been rendered. */
const RENDERED = "new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))";
const ACCESS_DENIED_MESSAGE = "our token has no access to this namespace: choose another one above";
const card = (title) => `.card[aria-label="${title}"]`;
const startFake = (scenario) => spawn(process.execPath, [fileURLToPath(new URL("fake.js", import.meta.url)), "0", scenario]);
const addressOf = async (node) => `${(await once(node.stdout, "data"))[0]}`.trim();

describe("the page", { skip: program ? false : "Chromium is not installed" }, () => {
  const profile = mkdtempSync(join(tmpdir(), "leasehold-console-"));
  let node, address, browser;

  before(async () => {
    Object.assign(process.env, { LEASEHOLD_CHROMIUM: program, LEASEHOLD_PROFILE: profile });
    const { Browser } = await import("../../tests/programs/browser/browser.js");
    node = startFake("locked");
    address = await addressOf(node);
    browser = new Browser();
  });

  after(async () => {
    await browser?.end();
    node?.kill();
    rmSync(profile, { recursive: true, force: true, maxRetries: 5 });
  });

  /** Opens a new tab and signs in with `token`. */
  async function open(token, hash = "#view=waits") {
    const page = await browser.open(address + hash);
    await signIn(page, token);
    return page;
  }

  async function signIn(page, token) {
    await page.until(".gate", "Access token required");
    await page.evaluate(`document.querySelector(".gate input").focus()`);
    await page.type(token);
    await page.press("Enter");
  }

  async function fillAndSubmit(page, selector, text) {
    await page.evaluate(`document.querySelector(${JSON.stringify(selector)}).select()`);
    await page.type(text);
    await page.press("Enter");
  }

  /** Asserts that the page shows no lock rows, force-release buttons, blocking chains or events. */
  async function assertNoLockShown(page) {
    assert.equal(await page.evaluate(`document.querySelectorAll("[data-row], [data-take], .chain li, .events").length`), 0);
  }

  /** Opens a new tab on another fake node, which runs until the test ends. */
  async function openScenario(context, scenario, hash) {
    const node = startFake(scenario);
    context.after(() => node.kill());
    return browser.open((await addressOf(node)) + hash);
  }

  test("a lock that is not held links to the namespace in which it is", async () => {
    const page = await open("night", "#view=locks&namespace=shop&find=invoices&lock=invoices");
    await page.until(".list .empty", "in namespace shop.", "There are some in:", "billing-eu");
    await page.until(".panel", "Not held in namespace shop.", "A lock with this name is in:", "billing-eu");
    await page.evaluate(`[...document.querySelectorAll(".panel .others a")].find((link) => link.innerText === "billing-eu").click()`);
    await page.until(".holder", "clerk@bill-1:12");
  });

  test("a pod name gets the space that its neighbors do not use", async (context) => {
    const page = await openScenario(context, "pods", "#view=sessions");
    const measure = (selector, size) => page.evaluate(`document.querySelector('${selector}').${size}`);
    await page.until(".sessions tbody", "reconciliation");
    assert.equal(await measure(".sessions th bdi", "offsetHeight"), await measure(".sessions td bdi", "offsetHeight"));
    await page.evaluate(`location.hash = "#view=overview"`);
    await page.until(card("Longest held"), "reconciliation");
    await page.until(card("Tracked locks"), "No locks are tracked");
    assert.ok((await measure(card("Longest held"), "offsetWidth")) > (await measure(card("Contended locks"), "offsetWidth")) + 1);
  });

  test("only a run that reported success is shown as one", async (context) => {
    const page = await openScenario(context, "outcomes", "#view=tracked");
    await page.until(card("Tracked locks"), "closed", "last run failed", "last run succeeded", "silent", "last outcome unknown");
    assert.equal(await page.count(".badge.good"), 1);
    await page.evaluate(`location.hash = "#lock=silent"`);
    await page.until(".history li .dim", "released, outcome unknown");
    await page.evaluate(`location.hash = "#lock=closed"`);
    await page.until(".history li .bad", "session closed");
  });

  test("a pool shows its capacity and what is draining, never the limit of a request", async (context) => {
    const page = await openScenario(context, "pools", "#view=waits&namespace=billing&lock=gpus");
    await page.until(".locks tbody", "sharing 4 of 3 permits", "limit 4, slot 2 excluded, slots 2, 4 draining", "paused, slot 0 draining");
    await page.until(".panel .pool", "limit 4, slot 2 excluded", "4 of 3 permits in use, slots 2, 4 draining");
    await page.until(".holder + .holder", "train-2 has held 2 of 3 permits", "slots 2, 4 draining");
    await page.until(".history", "train-2 2 permits");
    assert.doesNotMatch(await page.text("main"), /of 9/);
    await page.until(".waiter", "large", "Oversized");
    assert.equal(await page.text(".chain li"), "small is blocked by");
    await page.press("t");
    await page.until("dialog[open]", "train-1 loses 2 of 3 permits", "small is next");
  });

  test("the holders of a paused pool block no waiter", async (context) => {
    const page = await openScenario(context, "pools", "#view=waits&namespace=billing");
    assert.doesNotMatch(await page.until(".roots .chain", "release", "3 waiters", "train-1", "1 waiter"), /import/);
    await page.evaluate(`location.hash += "&lock=imports"`);
    await page.until(".panel .pool", "paused", "1 permit in use", "No permits are granted");
    assert.equal(await page.count(".chain"), 0);
    await page.press("t");
    assert.doesNotMatch(await page.until("dialog[open]", "No permit becomes available, because the pool is paused"), /free|is next/);
  });

  test("the longest wait is not that of the first waiter", async (context) => {
    const page = await openScenario(context, "pools", "#view=waits&namespace=billing&find=deploy&lock=deploy");
    await page.until(".locks tbody .wait", "12 min");
    await page.until(".panel", "Queue (3)", "hotfix", "priority 10", "ci", "priority -1");
  });

  test("a partly denied cancellation prompts for another token", async (context) => {
    const page = await openScenario(context, "pools", "#namespace=billing&lock=deploy");
    await page.click(".waiter:nth-child(2) [data-cancel]");
    await page.until("dialog[open]", "waits of ci for deploy in namespace billing", "2 of 3 waiters", "--namespace billing --owner ci deploy");
    await page.fill("dialog[open] [name=secret]", "billing");
    await page.press("Enter");
    await page.until("dialog[open]", "1 of 2 waiters", "Cancelled 1 wait. 1 waiter of another principal is still queued");
    await page.fill("dialog[open] [name=secret]", "night");
    await page.press("Enter");
    await page.until(".outcome:focus", "Cancelled 2 waits of ci.");
    await page.until(".panel", "release has held", "Queue (1)", "hotfix");
  });

  test("a sick node is marked, and shows its problem", async (context) => {
    const page = await openScenario(context, "sick", "#view=cluster");
    const text = await page.until(".nodes .sick", "Node 2", "sick", "does not complete writes", "check its volume");
    await page.until(".health", "Degraded: the disk of node 2 does not complete writes;");
    assert.doesNotMatch(text, /consistent/);
    assert.equal(await page.text(".nodes .sick .good"), "");
    assert.equal(await page.text(".health i.sick"), "2");
    assert.equal(await page.text(".outage"), "");
  });

  test("a lost majority is a banner, and dead nodes are unreachable", async (context) => {
    const page = await openScenario(context, "leaderless", "");
    await page.until(".outage", "o majority: 1 of 3 nodes is reachable", "every other node", "Try node 1");
    await page.until(card("Load"), "node 1 (unreachable), node 3 (unreachable)");
    assert.doesNotMatch(await page.text("main"), /older version/);
  });

  test("switching to a forbidden namespace clears the previous data", async () => {
    const page = await open("billing");
    await page.until(".list .empty", ACCESS_DENIED_MESSAGE);
    await assertNoLockShown(page);
    await fillAndSubmit(page, ".namespace input", "billing-eu");
    await page.until(".locks tbody", "invoices", "clerk@bill-1:12");
    await page.evaluate(`document.querySelector("[data-row]").click()`);
    await page.until(".holder", "clerk@bill-1:12", "Force release");
    await fillAndSubmit(page, ".namespace input", "stock");
    await page.until(".list .command", "--namespace stock");
    await assertNoLockShown(page);
    await page.until(".list .empty", ACCESS_DENIED_MESSAGE);
    // Repeat the check with navigation by URL.
    await page.evaluate(`location.hash = "#namespace=billing-eu&lock=invoices"`);
    await page.until(".holder", "clerk@bill-1:12");
    await page.evaluate(`location.hash = "#namespace=stock&lock=invoices"`);
    await page.until(".panel .empty", ACCESS_DENIED_MESSAGE);
    await assertNoLockShown(page);
  });

  test("the first page shows every readable namespace", async () => {
    const page = await open("night", "");
    await page.until(card("Contended locks"), "8 waiters on 6 locks", "payments", "billing-eu");
    await page.until(card("Longest held"), "1 held too long", "payments", "jobs/0139", "jobs/0138");
    await page.until(card("Tracked locks"), "2 of 2 need attention", "held too long", "cron/vacuum", "overdue", "no runs yet");
    await page.until(card("Tracked locks"), "no recent success", "last run failed");
    await page.until(card("Load"), "default", "billing-eu", "(anonymous)");
  });

  test("a token without access to the default namespace finds its locks and sessions", async () => {
    const page = await open("billing", "");
    await page.until(card("Contended locks"), "1 waiter on 1 lock", "billing-eu");
    await page.until(card("Tracked locks"), "leasehold track");
    await page.press("6");
    await page.until(".sessions", "clerk@bill-1:12");
    await page.evaluate(`location.hash = ""`);
    await page.until(card("Load"));
    await fillAndSubmit(page, "#find", "invoices");
    await page.until(".holder", "clerk@bill-1:12");
  });

  test("a link without a view or a namespace opens the lock in the default namespace", async () => {
    const page = await open("night", "#lock=invoices");
    await page.until(".holder", "alice@db-1");
    assert.doesNotMatch(await page.until(".locks tbody", "payments"), /clerk/);
  });

  test("the sign-in form has its own messages", async () => {
    const page = await browser.open(address);
    await page.until(".gate", "Ask an operator for an access token");
    await signIn(page, "wrong");
    await page.until(".gate", "unknown or was revoked");
  });

  test("charts can be read with the keyboard", async () => {
    const page = await open("night", "#view=cluster");
    await page.until(".chart strong", "59");
    await page.until(".trends", "before its last restart are not included");
    await page.evaluate(`document.querySelector("[role=slider]").focus()`);
    await page.press("ArrowLeft");
    await page.until(".chart strong", "58");
    assert.match(await page.evaluate(`document.activeElement.ariaValueText`), /^58 at /);
  });

  test("signing out discards the token and the location", async () => {
    const page = await open("night", "#lock=invoices");
    await page.until(".holder", "alice@db-1");
    await page.clickAndLoad(".sign-out");
    await page.until(".gate", "Access token required");
    assert.equal(await page.evaluate(`Object.values(sessionStorage).join("") + location.hash`), "");
  });

  test("a contended lock is found and opened without knowing its namespace", async () => {
    const page = await open("night");
    await page.until(".locks tbody", "payments");
    await page.evaluate(`document.querySelector(".namespace a").click()`);
    await page.until(".locks tbody", "alice@db-1", "billing-eu", "clerk@bill-1:12");
    // Two namespaces have a lock named "invoices".
    await page.evaluate(`[...document.querySelectorAll("[data-row]")].find((row) => row.innerText.includes("billing-eu")).click()`);
    await page.until(".holder", "clerk@bill-1:12");
    await page.until(".history", "clerk@bill-1:12", "still held", "--namespace billing-eu");
    assert.equal(await page.evaluate(`document.querySelectorAll('tr[aria-current="true"]').length`), 1);
    assert.doesNotMatch(await page.text(".list .command"), /--namespace/);
  });

  test("a late response for a previous namespace is ignored", async () => {
    const page = await open("night");
    await page.until(".locks tbody", "payments");
    // Make requests for this namespace ignore aborts, and delay them until the test resumes them.
    await page.evaluate(`{
      const send = fetch;
      const late = new Promise((resolve) => (globalThis.answer = resolve));
      globalThis.answers = [];
      globalThis.fetch = (url, asked) => {
        if (!asked.body.includes("billing-eu")) return send(url, asked);
        const answer = late.then(() => send(url, { ...asked, signal: null }));
        answers.push(answer);
        return answer;
      };
    }`);
    await fillAndSubmit(page, ".namespace input", "billing-eu");
    await page.until(".list .empty", "Loading");
    await assertNoLockShown(page);
    await fillAndSubmit(page, ".namespace input", "default");
    await page.until(".locks tbody", "payments");
    const shown = await page.evaluate(`{
      answer();
      Promise.all(answers.map(async (answer) => (await answer).clone().text()))
        .then(() => ${RENDERED})
        .then(() => document.querySelector("main").innerText);
    }`);
    assert.match(shown, /payments/);
    assert.doesNotMatch(shown, /clerk/);
  });

  test("a failed search clears the previous results", async () => {
    const page = await open("night", "#view=locks");
    await page.until(".locks tbody", "backup");
    await page.cutOff(true);
    await page.evaluate(`document.querySelector("#find").focus()`);
    await page.type("pay");
    await page.until(".list .command", "pay");
    await page.until(".list .empty", "unreachable");
    assert.equal(await page.text(".locks tbody"), "");
  });

  test("switching tokens clears the data loaded with the previous token", async () => {
    const page = await open("night");
    await page.until(".locks tbody", "payments");
    await page.evaluate(`{
      const send = fetch;
      const refusal = { reason: "TOKEN_UNKNOWN", message: "it was revoked" };
      globalThis.fetch = async (url, asked) =>
        asked.headers.authorization === "Bearer night" ? Response.json(refusal, { status: 401 }) : send(url, asked);
    }`);
    await page.until(".gate", "was revoked");
    await signIn(page, "billing");
    await page.until(".list .empty", ACCESS_DENIED_MESSAGE);
    await assertNoLockShown(page);
  });

  test("the header links to rejected Redis commands, which are cleared when the token changes", async () => {
    const page = await open("night");
    await page.until(".health", "Redis commands rejected");
    await page.evaluate(`document.querySelector(".health a.warn").click()`);
    await page.until(".rejections", "DEL from <b>celery</b>", "billing-eu", "redis.del-without-owner-check", "12 times on nodes 1, 3");
    await page.evaluate(`globalThis.fetch = async (url, request) =>
      request.headers.authorization === "Bearer night"
        ? Response.json({ reason: "TOKEN_UNKNOWN", message: "it was revoked" }, { status: 401 })
        : new Promise(() => {})`);
    await signIn(page, "billing");
    await page.until(".list h2", "Cluster");
    assert.equal(await page.text(".rejections"), "");
  });

  test("input in the namespace field survives a re-render", async () => {
    const page = await open("night");
    await page.until(".locks tbody", "payments");
    await page.evaluate(`document.querySelector(".namespace input").select()`);
    await page.type("bill");
    // Wait for the next cluster poll, which re-renders the page.
    await page.evaluate(`new Promise((resolve) => {
      const send = fetch;
      globalThis.fetch = (url, asked) => {
        const answer = send(url, asked);
        if (url === "v1/cluster") answer.then((answer) => answer.clone().text()).then(resolve);
        return answer;
      };
    }).then(() => ${RENDERED})`);
    assert.equal(await page.evaluate(`document.querySelector(".namespace input").value`), "bill");
  });
});
