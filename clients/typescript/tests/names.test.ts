// Name servers that fail, and hosts that move.

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { syncBuiltinESMExports } from "node:module";
import { test } from "node:test";

import { AccessToken } from "../src/access-token.js";
import { Host } from "../src/host.js";
import { Locks } from "../src/index.js";
import { nodeNetwork } from "../src/node-network.js";
import { Request } from "../src/request.js";
import { FakeCluster } from "./cluster.js";

test("a lock is kept while its node is gone and name servers are silent", async (context) => {
  const told = new Set<string>();
  let isSilent = false;
  const real = dns.lookup;
  const lookup = async (name: string) => {
    if (isSilent) await new Promise(() => {});
    told.add(name);
    return [{ address: "127.0.0.1", family: 4 }];
  };
  Object.assign(dns, { lookup });
  syncBuiltinESMExports();
  context.after(() => {
    Object.assign(dns, { lookup: real });
    syncBuiltinESMExports();
  });
  await using cluster = await FakeCluster.start(3);
  const nodes = cluster.addresses.map((address, number) => address.replace("127.0.0.1", `node-${number}.test`));
  await using lock = await new Locks({ nodes }).acquire("orders", { ttlMs: 12_000 });
  await cluster.until(() => told.size === 3);
  isSilent = true;
  const used = cluster.nodes.find(({ asked }) => asked.length > 0);
  await used?.end();
  await cluster.until(() => cluster.nodes.some((node) => node !== used && node.asked.length > 0));
  lock.check();
});

test("a host keeps its addresses in order across lookups, and while its name is gone", async () => {
  const results = [["127.0.0.1", "127.0.0.2"], ["127.0.0.1", "127.0.0.2", "127.0.0.3"], undefined, ["127.0.0.4"]];
  const resolve = async () => results.shift() ?? Promise.reject(new Error("no such host"));
  const network = { ...(await nodeNetwork(undefined)), resolve };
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
