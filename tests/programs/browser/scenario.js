"use strict";
// Runs one scenario in a real browser against real nodes: `node FILE NAME`.
//
// LEASEHOLD_NODES is a JSON array of { id, pid, address, url }, LEASEHOLD_BIN is the binary, and LEASEHOLD_CONSOLE_PASSWORD is the nodes'
// password. The browser is that of browser.js. If LEASEHOLD_SCREENSHOTS names a directory, each step leaves a picture there.

const { execFile, spawn } = require("node:child_process");
const { writeFileSync } = require("node:fs");
const { join } = require("node:path");
const { promisify } = require("node:util");
const { Browser, eventually } = require("./browser.js");

const { LEASEHOLD_BIN, LEASEHOLD_CONSOLE_PASSWORD, LEASEHOLD_NODES, LEASEHOLD_SCREENSHOTS } = process.env;
const nodes = JSON.parse(LEASEHOLD_NODES);
const env = { ...process.env, LEASEHOLD_ENDPOINTS: nodes.map(({ address }) => address).join(",") };
const children = [];
let browser;

/** Runs a command, whose arguments are separated by spaces, and returns its output. */
async function leasehold(command) {
  return (await promisify(execFile)(LEASEHOLD_BIN, command.split(" "), { env })).stdout;
}

const json = async (command) => JSON.parse(await leasehold(`${command} -o json`));

/** Starts a command in the background, in a process group that is killed when the scenario ends. */
function start(command) {
  const child = spawn(LEASEHOLD_BIN, command.split(" "), { env, detached: true, stdio: ["pipe", "ignore", "ignore"] });
  children.push(child);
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

module.exports = { confirmForceRelease, eventually, findLeader, json, leasehold, nodes, open, openForceRelease, run, screenshot, start };
