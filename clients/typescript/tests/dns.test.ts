// Tests for DNS failures and for hosts whose addresses change.

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { syncBuiltinESMExports } from "node:module";
import { test } from "node:test";

import { AccessToken } from "../src/access-token.js";
import { Host } from "../src/host.js";
import { Locks } from "../src/index.js";
import { createNodeNetwork } from "../src/node-network.js";
import { Request } from "../src/request.js";
import { FakeCluster } from "./fake-cluster.js";

test("a held lock fails over while DNS lookups hang", async (context) => {
  const resolvedNames = new Set<string>();
  let isDnsHanging = false;
  const originalLookup = dns.lookup;
  const lookup = async (name: string) => {
    if (isDnsHanging) await new Promise(() => {});
    resolvedNames.add(name);
    return [{ address: "127.0.0.1", family: 4 }];
  };
  Object.assign(dns, { lookup });
  syncBuiltinESMExports();
  context.after(() => {
    Object.assign(dns, { lookup: originalLookup });
    syncBuiltinESMExports();
  });
  await using cluster = await FakeCluster.start(3);
  const nodes = cluster.addresses.map((address, number) => address.replace("127.0.0.1", `node-${number}.test`));
  await using lock = await new Locks({ nodes }).acquire("orders", { ttlMs: 12_000 });
  await cluster.waitUntil(() => resolvedNames.size === 3);
  isDnsHanging = true;
  const used = cluster.nodes.find(({ requests }) => requests.length > 0);
  await used?.stop();
  await cluster.waitUntil(() => cluster.nodes.some((node) => node !== used && node.requests.length > 0));
  lock.check();
});

test("a host keeps its address order across successful and failed lookups", async () => {
  const results = [["127.0.0.1", "127.0.0.2"], ["127.0.0.1", "127.0.0.2", "127.0.0.3"], undefined, ["127.0.0.4"]];
  const resolve = async () => results.shift() ?? Promise.reject(new Error("no such host"));
  const network = { ...(await createNodeNetwork(undefined)), resolve };
  const host = new Host("http://locks.test", network, new AccessToken(undefined), { failed() {}, reportedRole() {} });
  const lookUp = async () => {
    host.refresh(0);
    await new Promise(setImmediate);
    return host.addresses.map(({ target }) => target.ip?.at(-1)).join();
  };
  assert.equal(await lookUp(), "1,2");
  host.addresses[0]?.reportFailure(new Request({ responded() {}, failed() {} }, "hold", ""));
  assert.deepEqual([await lookUp(), await lookUp(), await lookUp()], ["2,3,1", "2,3,1", "4"]);
});
