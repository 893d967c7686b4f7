// Tests for how the standby thread starts and stops in Node.js: in bundles, under the permission model, and when it is idle.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";

import { Clock } from "../src/common/clock.js";
import { parseFields } from "../src/common/fields.js";
import { Transport } from "../src/connection/transport.js";
import { Hold } from "../src/hold/hold.js";
import { Locks } from "../src/index.js";
import { resolveSettings } from "../src/settings.js";
import { StandbyClient } from "../src/standby/client.js";
import { StandbyLink } from "../src/standby/link.js";
import { BlockedHolder, PROGRAM, TTL_MS } from "./blocked-holder.js";
import { CLIENT_URL, NEEDS_NODE, startProxy, startRealNode } from "./real-node.js";
import { startSecureNode } from "./secure-node.js";
import { temporaryDirectory, until } from "./steps.js";

const PERMISSIONS = ["--no-warnings", "--permission", "--allow-net", "--allow-fs-read=*"];
/** Triggers the client's idle checks itself. Once the thread has stopped, it runs the blocking program with the same default client. */
const IDLE_PROGRAM = `import { once } from "node:events";
import { writeSync } from "node:fs";
const [idleChecks, workers, realSetTimeout] = [[], [], setTimeout];
globalThis.setTimeout = (action, ms) => (ms === 60_000 ? { index: idleChecks.push(action) } : realSetTimeout(action, ms));
process.on("worker", (worker) => workers.push(worker));
const { Locks, locks } = await import("${CLIENT_URL}");
const held = [await locks.acquire("idle-1"), await new Locks().acquire("idle-2")];
for (let count = 0; count < 3; count++) idleChecks.pop()();
await Promise.all(held.map((lock) => lock.release()));
writeSync(1, "started " + workers.length + "\\n");
for (let count = 0; count < 2; count++) idleChecks.pop()();
await once(workers[0], "exit");
await import("${pathToFileURL(PROGRAM)}");`;

/** Returns the flag that runs `code` before the program. */
const preload = (code: string) => `--import=data:text/javascript,${encodeURIComponent(code)}`;

test("the standby thread", { ...NEEDS_NODE, concurrency: 4 }, async (parent) => {
  await using node = await startRealNode();
  await using observer = new Locks(node.address);
  const hold = (context: TestContext, ...args: string[]) =>
    new BlockedHolder(context, [process.execPath, ...args], { LEASEHOLD_HTTP: node.address }).untilHeld();
  const requireKept = async (holder: BlockedHolder) => {
    await holder.requireRenewed(observer);
    assert.equal(await holder.finish(), "");
  };
  const runBundle = async (context: TestContext, format: "esm" | "cjs") => {
    const outfile = join(temporaryDirectory(context), format === "esm" ? "bundle.mjs" : "bundle.cjs");
    const options = { bundle: true, platform: "node", minify: true, keepNames: true } as const;
    const { warnings } = await build({ ...options, entryPoints: [PROGRAM], format, outfile });
    assert.deepEqual(warnings, []);
    await requireKept(await hold(context, outfile));
  };
  /** Acquires a lock that only the standby thread renews. */
  const holdWithoutEventLoop = async (lock: string, nodes: string) => {
    const [clock, settings] = [new Clock(), resolveSettings({ nodes })];
    const hold = new Hold({ fields: { id: crypto.randomUUID(), lock }, ttlMs: 2 * TTL_MS, shouldWait: false }, clock.now());
    const request = hold.next(clock.now()) ?? assert.fail("no request");
    const headers = { "content-type": "application/json" };
    const response = await fetch(`http://${node.address}/v1/hold`, { method: "POST", headers, body: request.body });
    hold.onResponse(request, { status: response.status, body: parseFields(await response.text()) }, clock.now());
    const link = new StandbyLink(hold, new StandbyClient(settings, Transport.create(settings, clock)));
    const untilTakenOver = async (timerMs: number) => {
      const before = hold.state;
      assert(before.kind === "held");
      link.publish(before, clock.now(), clock.now() + timerMs);
      await until("the deadline is extended", () => {
        link.receive(clock.now());
        return hold.state.kind === "held" && hold.state.deadline > before.deadline;
      });
    };
    return { hold, link, untilTakenOver };
  };

  const cases: Record<string, (context: TestContext) => Promise<void>> = {
    "runs in a minified ES module bundle": (context) => runBundle(context, "esm"),

    "runs in a minified CommonJS bundle": (context) => runBundle(context, "cjs"),

    async "runs with --allow-worker"(context) {
      await requireKept(await hold(context, ...PERMISSIONS, "--allow-worker", PROGRAM));
    },

    async "is not needed without --allow-worker"(context) {
      const holder = await hold(context, ...PERMISSIONS, PROGRAM);
      assert.match(await holder.untilLost(), /not renewed in time \(.*event loop blocked/);
      await holder.send("return");
      holder.write("again");
      await holder.untilHeld();
      assert.equal(await holder.finish(), "");
    },

    async "runs without the global text codecs"(context) {
      await requireKept(await hold(context, preload("delete globalThis.TextEncoder; delete globalThis.TextDecoder"), PROGRAM));
    },

    async "trusts the default CAs that the application has set"(context) {
      const { url, ca, cli } = await startSecureNode(context);
      const token = (await cli("access", "grant", "holder", "--namespace", "*", "--role", "admin")).trim();
      await using secureObserver = new Locks({ nodes: url, ca, token });
      const trust = preload(`process.getBuiltinModule("node:tls").setDefaultCACertificates([${JSON.stringify(ca)}])`);
      const holder = new BlockedHolder(context, [process.execPath, trust, PROGRAM], { LEASEHOLD_HTTP: url, LEASEHOLD_TOKEN: token });
      await holder.untilHeld();
      await holder.requireRenewed(secureObserver);
    },

    async "renews a lock whose timer is not late, once half of its lease has passed"() {
      const { link, untilTakenOver } = await holdWithoutEventLoop("starved", node.address);
      await untilTakenOver(3_600_000);
      link.end();
    },

    async "closes the connection of its loss poll when the event loop renews again"(context) {
      const proxy = await startProxy(context, node);
      const { hold, link, untilTakenOver } = await holdWithoutEventLoop("resumed", proxy.address);
      await untilTakenOver(0);
      const connectionCount = proxy.connectionCount();
      hold.confirmationCount += 1;
      await untilTakenOver(0);
      await until("the thread has connected again", () => proxy.connectionCount() > connectionCount);
      link.end();
    },

    async "serves all clients, stops when it is idle, and starts again"(context) {
      const program = join(temporaryDirectory(context), "idle.mjs");
      writeFileSync(program, IDLE_PROGRAM);
      const holder = new BlockedHolder(context, [process.execPath, program], { LEASEHOLD_HTTP: node.address });
      assert.equal(await holder.nextLine(), "started 1");
      await requireKept(await holder.untilHeld());
    },
  };
  await Promise.all(Object.entries(cases).map(([title, play]) => parent.test(title, play)));
});
