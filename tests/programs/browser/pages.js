"use strict";
// A real browser opens pages that send a lock request to a node's Dapr port: a page of another site, one of a site that the node
// lists in http-origins, and one of the node itself. Prints the holder.
//
// LEASEHOLD_CHROMIUM is the browser, LEASEHOLD_PROFILE its profile directory, LEASEHOLD_HTTP the port (HOST:PORT), LEASEHOLD_DAPR_STORE the store,
// and LEASEHOLD_SITES has the ports for the two sites: UNKNOWN,LISTED.

const { once } = require("node:events");
const { createServer } = require("node:http");
const { Browser } = require("./browser.js");

const { LEASEHOLD_DAPR_STORE, LEASEHOLD_HTTP, LEASEHOLD_SITES } = process.env;
const NODE = `https://${LEASEHOLD_HTTP}`;
const LOCK = "wanted-by-pages";

/** What a page sends. It needs no permission of the node for that: a form of any site can send the same. */
function send(verb, owner, mode) {
  const body = JSON.stringify({ resourceId: LOCK, lockOwner: owner, expiryInSeconds: 600 });
  const url = `${NODE}/v1.0-alpha1/${verb}/${LEASEHOLD_DAPR_STORE}`;
  const request = JSON.stringify({ method: "POST", mode, headers: { "content-type": "text/plain" }, body });
  return `fetch(${JSON.stringify(url)}, ${request}).then(async (answer) => answer.type + " " + answer.status + " " + await answer.text())`;
}

async function main() {
  const page = (_, answer) => answer.setHeader("content-type", "text/html").end("<!doctype html><title>A page</title>");
  const [unknown, listed] = LEASEHOLD_SITES.split(",").map(Number);
  const sites = [unknown, listed].map((port) => createServer(page).listen(port, "127.0.0.1"));
  await Promise.all(sites.map((server) => once(server, "listening")));
  const browser = new Browser();
  const run = async (url, script) => (await browser.open(url)).evaluate(script);
  const own = (verb, owner) => run(`${NODE}/livez`, send(verb, owner, "same-origin"));
  try {
    // The answer is hidden from a page of another site. So the page of the node looks who has the lock.
    console.log(`unknown site is told: ${await run(`http://localhost:${unknown}/`, send("lock", "unknown", "no-cors"))}`);
    console.log(`unlock by the unknown site: ${await own("unlock", "unknown")}`);
    console.log(`listed site is told: ${await run(`http://localhost:${listed}/`, send("lock", "listed", "no-cors"))}`);
    console.log(`unlock by the listed site: ${await own("unlock", "listed")}`);
    console.log(`lock by the node's own page: ${await own("lock", "own")}`);
  } catch (error) {
    error.message += `\n${browser.complaints}`;
    throw error;
  } finally {
    await browser.end();
    for (const server of sites) server.close().closeAllConnections();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
