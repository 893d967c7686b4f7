// Tests the documentation's minimal example, which uses the HTTP API without this package.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Locks } from "../src/index.js";
import { FakeCluster } from "./fake-cluster.js";

const EXAMPLE_PATH = fileURLToPath(new URL("../../../../clients/examples/smallest.mjs", import.meta.url));

test("the minimal example queues, fails over and releases the lock", async () => {
  await using cluster = await FakeCluster.start(2);
  const [first, second] = cluster.nodes;
  assert(first && second);
  const lock = await new Locks({ nodes: second.address }).acquire("orders");
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const program = spawn(process.execPath, [EXAMPLE_PATH], { env, stdio: ["ignore", "pipe", "inherit"] });
  const output = text(program.stdout);
  await cluster.waitUntil(() => first.requests.length > 0);
  first.behavior = "disconnects";
  await cluster.waitUntil(() => second.requests.length > 2);
  await lock.release();
  assert.equal(await output, "working under fencing token 2\n");
  assert.equal(cluster.holder("orders"), undefined);
});
