// The program without this package that the documentation shows.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Locks } from "../src/index.js";
import { FakeCluster } from "./cluster.js";

const SMALLEST = fileURLToPath(new URL("../../../../clients/examples/smallest.mjs", import.meta.url));

test("the smallest safe program waits in line, goes on to the next node, and gives the lock back", async () => {
  await using cluster = await FakeCluster.start(2);
  const [first, second] = cluster.nodes;
  assert(first && second);
  const lock = await new Locks({ nodes: second.address }).acquire("orders");
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, [SMALLEST], { env, stdio: ["ignore", "pipe", "inherit"] });
  const said = text(program.stdout);
  await cluster.until(() => first.asked.length > 0);
  first.manner = "cuts";
  await cluster.until(() => second.asked.length > 2);
  await lock.release();
  assert.equal(await said, "working under fencing token 2\n");
  assert.equal(cluster.holder("orders"), undefined);
});
