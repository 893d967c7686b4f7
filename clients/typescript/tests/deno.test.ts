// Runs the built client in Deno, if Deno is installed.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";

import { CLIENT_URL, NEEDS_NODE, startRealNode } from "./real-node.js";

const SCRIPT = `import { locks } from "${CLIENT_URL}";
const events = await locks.watch("orders");
const [{ value }] = await Promise.all([events.next(), locks.request("orders", Boolean)]);
console.log(value.type);`;
const skip = spawnSync("deno", ["--version"]).status === 0 ? NEEDS_NODE.skip : "Deno is not installed";

test("Deno acquires and watches a lock, and then exits", { skip }, async () => {
  await using node = await startRealNode();
  const program = `data:text/javascript,${encodeURIComponent(SCRIPT)}`;
  assert.equal(await node.run("deno", "run", "--no-prompt", "--allow-net", "--allow-env", program), "granted\n");
});
