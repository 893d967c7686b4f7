// Tests failover of reads and watches, and the errors for older nodes, against scripted responses.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { type TestContext, test } from "node:test";

import { Locks } from "../src/index.js";
import type { Fields } from "../src/reply.js";
import { FakeCluster } from "./fake-cluster.js";

type Response = [status: number, body: object] | "hangs" | "disconnects";

const GONE: Response = [410, { reason: "REVISION_GONE" }];
const UPGRADE = /upgrade the nodes and run `leasehold cluster raise-level`/;
const started = (revision: string): Response => [200, { events: [], revision }];
const granted = (revision: string): Response => [200, { events: [{ type: "granted", name: "a", revision }], revision }];

/** Serves two nodes that take their responses from one script. Later requests are rejected. */
async function script(context: TestContext, ...responses: Response[]) {
  const requests: Fields[] = [];
  const server = createServer(async (request, response) => {
    if (request.method === "GET") return void response.writeHead(404).end();
    requests.push({ ...((await json(request)) as Fields), url: request.url });
    const next = responses.shift() ?? [403, { reason: "END_OF_SCRIPT" }];
    if (next === "disconnects") response.destroy();
    else if (next !== "hangs") response.writeHead(next[0], { connection: "close" }).end(JSON.stringify(next[1]));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { locks: new Locks(`127.0.0.1:${port}/first,127.0.0.1:${port}/second`), requests };
}

test("a watch resumes through failures, and reports a gap only if no node has the events", async (context) => {
  const outage: Response[] = ["disconnects", [503, { reason: "NO_LEADER" }], [200, {}]];
  const gap = [GONE, GONE, started("8")];
  const { locks, requests } = await script(context, started("1"), ...outage, granted("2"), GONE, granted("3"), ...gap, granted("9"));
  const seen: string[] = [];
  const consume = async () => {
    for await (const { type, revision } of await locks.watch("a")) seen.push(`${type} ${revision}`);
  };
  await assert.rejects(consume, { reason: "END_OF_SCRIPT" });
  assert.deepEqual(seen, ["granted 2", "granted 3", "gap 8", "granted 9"]);
  assert.equal(requests.map(({ after }) => after ?? "-").join(""), "-11112233-89");
  assert.notEqual(requests[5]?.url, requests[6]?.url);
});

test("list leaves a hung node and follows the pages", async (context) => {
  const page = (name: string, token: string | null): Response => [200, { locks: [{ name }], next_page_token: token }];
  const { locks, requests } = await script(context, "hangs", page("a", "p"), page("b", null));
  assert.equal((await locks.list()).map(({ name }) => name).join(), "a,b");
  assert.equal(requests[2]?.page_token, "p");
  assert.notEqual(requests[0]?.url, requests[2]?.url);
});

test("older nodes cause an error that suggests an upgrade", async (context) => {
  const unknownCall: Response = [404, { reason: "UNKNOWN_CALL" }];
  const unknown = (field: string): Response => [400, { reason: "INVALID_FIELD", message: `${field}: not a known field` }];
  const { locks } = await script(context, unknownCall, unknownCall, unknown("value"), unknown("min_hold_ms"), [
    503,
    { reason: "LEVEL_TOO_LOW" },
  ]);
  await assert.rejects(locks.watch("a"), /upgrade the nodes/);
  await assert.rejects(locks.acquire("a", { value: "v" }), /upgrade the nodes/);
  await assert.rejects(locks.acquire("a", { minHoldMs: 1 }), UPGRADE);
  await assert.rejects(locks.acquire("a", { minHoldMs: 1 }), UPGRADE);
});

test("a grant that does not echo the minimum hold is released before the work starts", async () => {
  await using cluster = await FakeCluster.start(1);
  await assert.rejects(
    new Locks({ nodes: cluster.addresses }).request("a", { minHoldMs: 1 }, () => assert.fail()),
    UPGRADE,
  );
  await cluster.waitUntil(() => cluster.holder("a") === undefined);
  assert.equal([...cluster.holds.values()][0]?.reason, "released");
});
