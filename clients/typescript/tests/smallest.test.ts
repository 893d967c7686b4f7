// Tests the documentation's minimal example, which uses the HTTP API without this package.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { listen, NEEDS_NODE, startRealNode } from "./real-node.js";

const EXAMPLE_PATH = fileURLToPath(new URL("../../../../clients/examples/smallest.mjs", import.meta.url));

test("the minimal example fails over", NEEDS_NODE, async (context) => {
  await using node = await startRealNode();
  const { address } = await listen(context, (request) => request.destroy());
  const output = await node.run("env", `LEASEHOLD_HTTP=${address},${node.address}`, process.execPath, EXAMPLE_PATH);
  assert.match(output, /^working under fencing token \d+\n$/);
});
