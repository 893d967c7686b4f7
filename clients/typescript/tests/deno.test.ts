// Runs the built client in Deno, if Deno is installed.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";

import { FakeCluster } from "./fake-cluster.js";

/** The built client, relative to the compiled tests. */
const CLIENT_URL = new URL("../../dist/esm/index.js", import.meta.url);
const SCRIPT = `import { locks } from "${CLIENT_URL}"; await locks.request("orders", (lock) => console.log(lock.token));`;

function isDenoInstalled(): boolean {
  try {
    return execFileSync("deno", ["--version"]).length > 0;
  } catch {
    return false;
  }
}

test("a lock can be acquired from Deno", { skip: isDenoInstalled() ? false : "Deno is not installed" }, async () => {
  await using cluster = await FakeCluster.start(1);
  const env = { ...process.env, LEASEHOLD_HTTP: cluster.addresses.join(",") };
  const { stdout } = await promisify(execFile)(
    "deno",
    ["run", "--no-prompt", "--allow-net", "--allow-env", `data:text/javascript,${encodeURIComponent(SCRIPT)}`],
    { env },
  );
  assert.equal(stdout, "1n\n");
});
