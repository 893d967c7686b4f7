"use strict";
// Runs one scenario in a real browser against real nodes: `node FILE NAME`.
//
// LEASEHOLD_NODES is a JSON array of { id, pid, address, url }, LEASEHOLD_BIN is the binary, and LEASEHOLD_CONSOLE_PASSWORD is the nodes'
// password. The browser is that of browser.js. If LEASEHOLD_SCREENSHOTS names a directory, each step leaves a picture there.

const { execFile, spawn } = require("node:child_process");
const { mkdtempSync, writeFileSync } = require("node:fs");
const { dirname, join } = require("node:path");
const { promisify } = require("node:util");
const { Browser, eventually } = require("./browser.js");

const { LEASEHOLD_BIN, LEASEHOLD_CONSOLE_PASSWORD, LEASEHOLD_NODES, LEASEHOLD_PROFILE, LEASEHOLD_SCREENSHOTS } = process.env;
const nodes = JSON.parse(LEASEHOLD_NODES);
const env = { ...process.env, LEASEHOLD_ENDPOINTS: nodes.map(({ address }) => address).join(",") };
const children = [];
let browser;

/** Runs a command, whose arguments are separated by spaces, and returns its output. */
async function leasehold(command) {
  return (await promisify(execFile)(LEASEHOLD_BIN, command.split(" "), { env })).stdout;
}

const json = async (command) => JSON.parse(await leasehold(`${command} -o json`));

/** Starts a command in the background, in a process group that is killed when the scenario ends. Its `errors` collect its stderr. */
function start(command, environment = env) {
  const child = spawn(LEASEHOLD_BIN, command.split(" "), { env: environment, detached: true, stdio: ["pipe", "ignore", "pipe"] });
  child.errors = "";
  child.stderr.setEncoding("utf8").on("data", (text) => (child.errors += text));
  children.push(child);
  return child;
}

/** Returns an environment in which commands use an access token instead of the cluster's secret. */
async function tokenEnvironment(token) {
  const directory = mkdtempSync(join(dirname(LEASEHOLD_PROFILE), "client-"));
  const [caFile, tokenFile] = [join(directory, "ca.pem"), join(directory, "token")];
  writeFileSync(caFile, await leasehold(`secret ca ${env.LEASEHOLD_SECRET_FILE}`));
  writeFileSync(tokenFile, token, { mode: 0o600 });
  return { ...env, LEASEHOLD_SECRET_FILE: undefined, LEASEHOLD_TLS_CA: caFile, LEASEHOLD_TOKEN_FILE: tokenFile };
}

/** Starts a command that has to wait for the lock `name`, and returns it once it is queued. */
async function enqueue(name, command, token) {
  const count = async () => (await json(`get ${name}`)).waiter_count;
  const before = await count();
  const child = start(command, token ? await tokenEnvironment(token) : env);
  await eventually(`a new waiter for ${name}`, async () => {
    if (child.exitCode !== null) throw new Error(`${command} exited with status ${child.exitCode}: ${child.errors}`);
    return (await count()) > before;
  });
  return child;
}

async function findLeader() {
  const { leader } = await json("cluster status");
  return nodes.find(({ id }) => id === leader);
}

const open = (fragment, node = nodes[0]) => browser.open(`${node.url}/#${fragment}`);

async function screenshot(page, name) {
  if (!LEASEHOLD_SCREENSHOTS) return;
  const { data } = await page.call("Page.captureScreenshot");
  writeFileSync(join(LEASEHOLD_SCREENSHOTS, `${name}.png`), data, "base64");
}

/** Opens the force-release dialog for the holder with this owner, and returns the dialog's text. */
async function openForceRelease(page, owner) {
  await page.until(".panel", `${owner} has held`);
  await page.evaluate(`[...document.querySelectorAll(".holder")].find((card) => card.innerText.startsWith("${owner} "))
    .querySelector("[data-take]").click()`);
  return page.until("dialog[open]", `held by ${owner}`);
}

async function confirmForceRelease(page, { reason = "its machine burnt down", credential = LEASEHOLD_CONSOLE_PASSWORD } = {}) {
  await page.fill("dialog[open] [name=reason]", reason);
  await page.fill("dialog[open] [name=secret]", credential);
  await page.press("Enter");
}

/** Opens the dialog that cancels the waits of this owner, and returns the dialog's text. */
async function openCancelWait(page, owner) {
  await page.until(".panel", "Queue (", owner, "Cancel wait…");
  await page.evaluate(`[...document.querySelectorAll(".waiter")].find((row) => row.querySelector("bdi").innerText === "${owner}")
    .querySelector("[data-cancel]").click()`);
  return page.until("dialog[open]", `of ${owner} for`);
}

async function confirmCancelWait(page, credential = LEASEHOLD_CONSOLE_PASSWORD) {
  await page.fill("dialog[open] [name=secret]", credential);
  await page.press("Enter");
}

async function run(scenarios) {
  browser = new Browser();
  try {
    await scenarios[process.argv[2]]();
  } catch (error) {
    console.error(error);
    process.exitCode = 1;
  } finally {
    for (const child of children) if (child.exitCode === null && child.signalCode === null) process.kill(-child.pid, "SIGKILL");
    await browser.end();
  }
}

module.exports = {
  confirmCancelWait,
  confirmForceRelease,
  enqueue,
  eventually,
  findLeader,
  json,
  leasehold,
  nodes,
  open,
  openCancelWait,
  openForceRelease,
  run,
  screenshot,
  start,
};
