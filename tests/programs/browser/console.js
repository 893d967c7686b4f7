"use strict";
// Investigates an incident in the console: finds the most contended of 10,000 locks and the holder at the root of the wait chain,
// force-releases the lock with a reason, and checks that the next waiter gets it. Prints a line for each passed check, and
// exits at the first failure.
//
// LEASEHOLD_HTTP is the node (HOST:PORT, or a URL), and LEASEHOLD_CONSOLE_PASSWORD authorizes the force-release. The browser is that of
// browser.js. The namespace "default" must have no waiters. The lock "cron/backup" in the namespace "ops" must be
// tracked, with a maximum hold of 1 s. The node must listen on 127.0.0.1, and have the name node.test.

const { randomUUID } = require("node:crypto");
const { Browser } = require("./browser.js");

const { LEASEHOLD_CONSOLE_PASSWORD, LEASEHOLD_HTTP } = process.env;
const NODE = LEASEHOLD_HTTP.includes("://") ? LEASEHOLD_HTTP : `http://${LEASEHOLD_HTTP}`;
const CONTENDED = 10_000;
/** The maximum number of locks in one hold. */
const AT_ONCE = 64;
/** Long enough for the test, so that no holder has to renew. */
const TTL_MS = 900_000;
/** A queued request must be repeated within 30 s, or it loses its position. */
const KEEP_MS = 8_000;
const REASON = "its machine burnt down";

const HOSTILE = [
  `<img src=x onerror="document.title='caught'">`,
  "\u202Egnp.exe\u202C",
  "\u0627\u0644\u0646\u0633\u062E/\u0627\u062D\u062A\u064A\u0627\u0637\u064A",
  "long".repeat(128),
  "'; DROP TABLE locks; --",
];

async function call(path, body) {
  const response = await fetch(`${NODE}/v1/${path}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${path}: ${response.status} ${text}`);
  return JSON.parse(text);
}

/** The requests that are queued. */
const queued = [];

/** Acquires locks, or queues for them. Returns the request; sending it again returns its current state. */
async function hold(state, owner, locks, fields = {}) {
  const request = { id: randomUUID(), locks, owner, client: owner.slice(0, 20), actor: "main", ttl_ms: TTL_MS, wait_ms: 0, send: 1 };
  Object.assign(request, fields);
  const reply = await call("hold", request);
  if (reply.state !== state) throw new Error(`${owner} is not ${state}, but ${JSON.stringify(reply)}`);
  if (state === "waiting") queued.push(request);
  return request;
}

function again(request) {
  request.send += 1;
  return call("hold", request);
}

function saw(what) {
  console.log(`saw ${what}`);
}

/** Builds the wait chain: carol waits for bob, who is last in the queue for alice's lock. */
async function fill() {
  await hold("held", "backup@db-1", ["cron/backup"], { namespace: "ops" });
  await hold("refused", "backup@db-2", ["cron/backup"], { namespace: "ops", wait_ms: undefined });
  await hold("held", "erin@render-7", [{ name: "gpus", permits: 1, limit: 10 }], { namespace: "ops" });
  const alice = await hold("held", "alice@db-1", ["invoices"]);
  await hold("held", "bob@web-2", ["payments"]);
  await hold("waiting", "carol@web-1", ["payments"]);
  for (let from = 0; from < CONTENDED; from += AT_ONCE) {
    const names = Array.from({ length: Math.min(AT_ONCE, CONTENDED - from) }, (_, at) => `jobs/${from + at}`);
    await hold("held", `worker-${from}`, names);
    await hold("waiting", `other-${from}`, names);
  }
  await hold("waiting", "bob@web-2", ["invoices"]);
  await hold("waiting", "dave@web-3", ["invoices"]);
  return alice;
}

async function readOverview(page) {
  const card = (title) => `.card[aria-label="${title}"]`;
  await page.until(card("Contended locks"), "more than", "payments");
  await page.until(card("Longest held"), "1 held too long", "cron/backup", "payments");
  await page.until(card("Tracked locks"), "ops", "cron/backup", "held too long");
  await page.until(card("Load"), "default", "(anonymous)");
  saw("contention, long holds, tracked locks and load on the first page");
  await page.evaluate(`document.querySelector('${card("Tracked locks")} [data-row]').click()`);
  await page.until(".history", "tracked", "1 failed try-lock", "backup@db-1");
  saw("a failed try-lock in the history");
  await page.evaluate(`location.hash = "#view=locks&namespace=ops&lock=gpus"`);
  await page.until(".holder", "erin@render-7 has held 1 of 10 permits for");
  saw("the holder of a permit");
}

async function findTheRoot(page) {
  await page.evaluate(`location.hash = "#scope=all"`);
  await page.until(".health", "Healthy");
  await page.until(".locks tbody tr:first-child", "payments", "bob@web-2");
  saw("the lock that hurts most");
  await page.press("j");
  await page.press("Enter");
  await page.until(".chain", "carol@web-1", "bob@web-2", "payments", "alice@db-1", "root", "invoices");
  saw("who is at the root of the chain");
}

async function takeItAway(page, alice) {
  // The page shows only events that happen after its stream is open.
  await page.evaluate(`new Promise((resolve) => {
    const original = fetch;
    window.fetch = async (path, request) => {
      const response = await original(path, request);
      if (path === "v1/events" && response.ok && JSON.parse(request.body).name === "invoices") resolve();
      return response;
    };
    document.querySelector(".at-root a").click();
  })`);
  await page.until("#lock", "invoices");
  await page.until(".holder", "alice@db-1");
  await page.press("t");
  await page.until("dialog[open]", "alice@db-1", "bob@web-2");
  await page.type(REASON);
  await page.evaluate(`document.querySelector("dialog[open] [type=password]").focus()`);
  await page.type(LEASEHOLD_CONSOLE_PASSWORD);
  await page.press("Enter");
  await page.until(".outcome", "alice@db-1", "bob@web-2");
  await page.until(".holder", "bob@web-2");
  saw("that the next in line has the lock");
  await page.until(".events", "bob@web-2", "alice@db-1", REASON);
  await page.until(".history", "bob@web-2", "still held", "waited", "alice@db-1", "force-released", REASON);
  saw("both holders in the history");
  const reply = await again(alice);
  if (reply.state !== "lost" || reply.note !== REASON) throw new Error(`expected a loss with the reason, but alice received ${JSON.stringify(reply)}`);
  saw("that the holder received the reason");
  await page.press("Escape");
}

async function readHostileTexts(page) {
  for (const name of HOSTILE) {
    await hold("held", name.slice(0, 250), [name]);
    await page.evaluate(`location.hash = ${JSON.stringify(`#${new URLSearchParams({ view: "locks", find: name, lock: name })}`)}`);
    const shown = name.replace(/[\u202A-\u202E]/g, (letter) => `\\u{${letter.codePointAt(0).toString(16)}}`);
    await page.until(".locks tbody tr:first-child th", shown);
    await page.until("#lock", shown);
    await page.until(".holder", shown.slice(0, 200));
    const isMarkup = await page.evaluate(`document.images.length > 0 || document.title === "caught"`);
    const isTooWide = await page.evaluate(`document.documentElement.scrollWidth > innerWidth`);
    if (isMarkup || isTooWide) throw new Error(`${name} ${isMarkup ? "is markup" : "breaks the layout"}`);
  }
  saw("hostile texts as text");
}

async function loseTheNode(page) {
  await page.cutOff(true);
  await page.until(".health", "unreachable");
  await page.until(".list .age", "Last updated");
  await page.cutOff(false);
  await page.until(".health", "Healthy");
  saw("how old everything is when the node does not answer");
}

async function openByName(browser) {
  const originOf = (hostname) => Object.assign(new URL(NODE), { hostname }).origin;
  await (await browser.open(originOf("node.test"))).until(".health", "Healthy");
  saw("the console under the node's own name");
  await (await browser.open(originOf("other.test"))).until(".gate", `http-origins = "${originOf("other.test")}"`);
  saw("the setting to add under another name");
}

async function main() {
  const keeping = setInterval(() => Promise.all(queued.map(again)).catch(console.error), KEEP_MS);
  const alice = await fill();
  const browser = new Browser();
  try {
    const page = await browser.open(`${NODE}/`);
    await readOverview(page);
    await findTheRoot(page);
    await takeItAway(page, alice);
    await readHostileTexts(page);
    await loseTheNode(page);
    await openByName(browser);
  } catch (error) {
    error.message += `\n${browser.complaints}`;
    throw error;
  } finally {
    clearInterval(keeping);
    await browser.end();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
