// Runs the built client in Deno, if Deno is installed.

import assert from "node:assert/strict";
import { test } from "node:test";

import { DENO, NEEDS_DENO } from "./deno.js";
import { CLIENT_URL, startRealNode } from "./real-node.js";

const SCRIPT = `import { locks } from "${CLIENT_URL}";
const events = await locks.watch("orders");
const [{ value }] = await Promise.all([events.next(), locks.request("orders", Boolean)]);
console.log(value.type);`;

test("Deno acquires and watches a lock, and then exits", NEEDS_DENO, async () => {
  await using node = await startRealNode();
  const program = `data:text/javascript,${encodeURIComponent(SCRIPT)}`;
  assert.equal(await node.run(DENO, "run", "--no-prompt", "--allow-net", "--allow-env", program), "granted\n");
});
