// Tests for the locks of a program whose event loop is blocked, in Node.js and in Deno.

import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../src/index.js";
import { BlockedHolder, PROGRAM, TTL_MS } from "./blocked-holder.js";
import type { Plan } from "./blocking-program.js";
import { DENO, NEEDS_DENO } from "./deno.js";
import { CLIENT_URL, NEEDS_NODE, type RealNode, startProxy, startRealNode } from "./real-node.js";
import { startSecureNode } from "./secure-node.js";
import { temporaryDirectory, until } from "./steps.js";

const RUNTIMES = {
  "Node.js": { options: NEEDS_NODE, command: [process.execPath] },
  Deno: { options: NEEDS_DENO, command: [DENO, "run", "--no-prompt", "--allow-net", "--allow-env", "--allow-read"] },
};
/** Few enough that the processes start in time for their first renewals. */
const CONCURRENCY = 5;

/** Deno terminates a worker only once its event loop gets a turn, so the parent also ends the block. The lock is never released. */
const PARENT_OF_WORKER = `import { createInterface } from "node:readline";
import { Worker } from "node:worker_threads";
const gate = new Int32Array(new SharedArrayBuffer(4));
const worker = new Worker(new URL("owner.mjs", import.meta.url), { workerData: { ...JSON.parse(process.argv[2]), gate } });
for await (const command of createInterface(process.stdin)) {
  if (command === "terminate") {
    worker.terminate();
    Atomics.notify(gate, 0);
  } else console.log("the process is running");
}`;
const OWNER_IN_WORKER = `import { writeSync } from "node:fs";
import { workerData } from "node:worker_threads";
import { locks } from "${CLIENT_URL}";
locks.acquire(workerData.name, workerData.options).then((lock) => {
  writeSync(1, "held " + lock.token + "\\n");
  Atomics.wait(workerData.gate, 0, 0);
});`;

interface Setup {
  readonly node: RealNode;
  readonly observer: Locks;
  /** The command that runs a file. */
  readonly command: readonly string[];
}

function hold(context: TestContext, { node, command }: Setup, plan?: Partial<Plan>, env?: NodeJS.ProcessEnv): Promise<BlockedHolder> {
  return new BlockedHolder(context, [...command, PROGRAM], { LEASEHOLD_HTTP: node.address, ...env }, plan).untilHeld();
}

function untilFree({ observer }: Setup, { name }: BlockedHolder): Promise<void> {
  return until("the lock is free", async () => (await observer.get(name)).isFree);
}

/** Returns how the last grant of a lock has ended. */
async function lastEnding({ node }: Setup, { name }: BlockedHolder): Promise<[string | undefined, number | undefined]> {
  const headers = { "content-type": "application/json" };
  const response = await fetch(`http://${node.address}/v1/history`, { method: "POST", headers, body: JSON.stringify({ name }) });
  const { entries } = (await response.json()) as { entries: { reason: string; exit_status?: number }[] };
  return [entries[0]?.reason, entries[0]?.exit_status];
}

const CASES: Record<string, (context: TestContext, setup: Setup) => Promise<void>> = {
  async "keeps its lock"(context, setup) {
    // The options need more than the smallest mailbox, and have more bytes than characters.
    const holder = await hold(context, setup, { options: { value: "€".repeat(1_000), maxHoldMs: 3_600_000 } });
    await holder.requireRenewed(setup.observer);
    assert.equal(await holder.send("check"), "valid");
    await holder.requireRenewed(setup.observer);
    assert.equal(await holder.finish(), "");
    assert.deepEqual(await lastEnding(setup, holder), ["released", 0]);
  },

  async "keeps its lock after the client is closed"(context, setup) {
    const holder = await hold(context, setup, { closesClient: true });
    await holder.requireRenewed(setup.observer);
    await holder.finish();
  },

  async "keeps its lock if the loop gets single turns"(context, setup) {
    const holder = await hold(context, setup);
    for (let turn = 0; turn < 12; turn += 1) {
      // This is the duration of a piece of work.
      await sleep(TTL_MS / 5);
      assert.equal(await holder.send("turn"), "valid");
    }
    await holder.finish();
  },

  async "detects a force-release, which does not affect the next lock"(context, setup) {
    const holder = await hold(context, setup, { options: { ttlMs: 3_600_000 } });
    await setup.node.cli("force-release", holder.name, String(holder.token), "--reason", "stuck job");
    assert.match(await holder.untilLost(), /^LockLostError: .*force-released \(stuck job\)$/);
    assert.match(await holder.send("return"), /^LockLostError: .*force-released/);
    holder.write("again");
    await holder.untilHeld();
    assert.equal(await holder.send("check"), "valid");
    await holder.finish();
  },

  async "lets its lock expire after the maximum hold"(context, setup) {
    const holder = await hold(context, setup, { options: { maxHoldMs: 2.5 * TTL_MS } });
    await holder.requireRenewed(setup.observer);
    await untilFree(setup, holder);
    assert.deepEqual(await lastEnding(setup, holder), ["expired", undefined]);
    assert.match(await holder.send("check"), /its maximum hold has passed$/);
  },

  async "releases its lock if it returns soon after the maximum hold"(context, setup) {
    const holder = await hold(context, setup, { options: { maxHoldMs: 1.5 * TTL_MS } });
    assert.match(await holder.untilLost(), /its maximum hold has passed$/);
    await holder.send("return");
    assert.deepEqual(await lastEnding(setup, holder), ["released", 76]);
  },

  async "does not renew a lock whose release it could not send"(context, setup) {
    const holder = await hold(context, setup);
    await holder.requireRenewed(setup.observer);
    await holder.send("release");
    await untilFree(setup, holder);
  },

  async "renews a released lock only for atLeastMs"(context, setup) {
    const holder = await hold(context, setup, { options: { atLeastMs: 2.5 * TTL_MS } });
    await holder.send("release");
    await holder.requireRenewed(setup.observer);
    await untilFree(setup, holder);
  },

  async "fails over, and names the failure once no node is left"(context, setup) {
    const proxies = [await startProxy(context, setup.node), await startProxy(context, setup.node)] as const;
    const holder = await hold(context, setup, {}, { LEASEHOLD_HTTP: proxies.map(({ address }) => address).join() });
    const countsAtGrant = proxies.map((proxy) => proxy.connectionCount());
    const findUsed = () => proxies.find((proxy, index) => proxy.connectionCount() !== countsAtGrant[index]);
    await until("the standby thread has connected", () => findUsed() !== undefined);
    findUsed()?.cut();
    await holder.requireRenewed(setup.observer);
    assert.equal(await holder.send("check"), "valid");
    for (const proxy of proxies) proxy.cut();
    assert.match(await holder.untilLost(), /not renewed in time \(http:\/\/127\.0\.0\.1:\d+: /);
  },

  async "uses TLS and a rotated token, without reading the files again before that"(context, setup) {
    const { url, ca, cli } = await startSecureNode(context);
    const directory = temporaryDirectory(context);
    const [caFile, tokenFile] = [join(directory, "ca"), join(directory, "token")];
    const grant = (principal: string) => cli("access", "grant", principal, "--namespace", "*", "--role", "admin");
    await using observer = new Locks({ nodes: url, ca, token: await grant("observer") });
    writeFileSync(caFile, ca);
    writeFileSync(tokenFile, await grant("holder"));
    const holder = await hold(context, setup, {}, { LEASEHOLD_HTTP: url, LEASEHOLD_TLS_CA: caFile, LEASEHOLD_TOKEN_FILE: tokenFile });
    for (const file of [caFile, tokenFile]) rmSync(file);
    await holder.requireRenewed(observer);
    writeFileSync(tokenFile, await cli("access", "rotate", "holder"));
    await cli("access", "rotate", "holder", "--finish");
    await holder.requireRenewed(observer);
    await holder.finish();
  },

  async "stops renewing when its worker thread is terminated"(context, setup) {
    const directory = temporaryDirectory(context);
    writeFileSync(join(directory, "main.mjs"), PARENT_OF_WORKER);
    writeFileSync(join(directory, "owner.mjs"), OWNER_IN_WORKER);
    const holder = new BlockedHolder(context, [...setup.command, join(directory, "main.mjs")], { LEASEHOLD_HTTP: setup.node.address });
    await holder.untilHeld();
    await holder.requireRenewed(setup.observer);
    holder.write("terminate");
    await untilFree(setup, holder);
    assert.equal(await holder.send("check"), "the process is running");
  },

  async "runs preloaded modules only once"(context, setup) {
    const directory = temporaryDirectory(context);
    const createPreload = (name: string) => {
      const file = join(directory, `${name}.cjs`);
      writeFileSync(file, `require("node:fs").writeSync(2, "${name} ");`);
      return file;
    };
    const command = [...setup.command, "--import", createPreload("import"), "--require", createPreload("require")];
    const holder = await hold(context, { ...setup, command }, {}, { NODE_OPTIONS: `--require ${createPreload("variable")}` });
    await holder.requireRenewed(setup.observer);
    const log = await holder.finish();
    assert.deepEqual(log.trim().split(" ").sort(), ["import", "require", "variable"]);
  },
};

for (const [runtime, { options, command }] of Object.entries(RUNTIMES)) {
  test(`blocked ${runtime}`, { ...options, concurrency: CONCURRENCY }, async (context) => {
    await using node = await startRealNode();
    await using observer = new Locks(node.address);
    const setup = { node, observer, command };
    await Promise.all(Object.entries(CASES).map(([title, play]) => context.test(title, (inner) => play(inner, setup))));
  });
}
