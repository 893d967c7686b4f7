// Tests for how the client affects its process: when it exits, and what mocked clocks and a suspend do.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Locks } from "../src/index.js";
import { CLIENT_URL, NEEDS_NODE, type RealNode, startRealNode } from "./real-node.js";

/** Runs a module that has the default client, and returns its output once it has exited. `setup` runs before the client is loaded. */
const run = (node: RealNode, code: string, setup = "") =>
  node.run(process.execPath, "--input-type=module", "-e", `${setup}; const { locks } = await import("${CLIENT_URL}"); ${code}`);

test("a process", { ...NEEDS_NODE, concurrency: true }, async (context) => {
  await using node = await startRealNode();
  await using locks = new Locks(node.address);
  const cases: Record<string, () => Promise<void>> = {
    async "sends a background release before process.exit()"() {
      await run(node, `(await locks.acquire("exit", { ttlMs: 3_600_000 })).releaseInBackground(); process.exit()`);
      await locks.request("exit", { signal: AbortSignal.timeout(30_000) }, Boolean);
    },

    async "has nothing that keeps it alive after a lock and a watch"() {
      const code = `const events = await locks.watch("idle");
        await Promise.all([events.next(), locks.request("idle", Boolean)]);
        await new Promise(setImmediate);
        console.log(process.getActiveResourcesInfo().filter((kind) => /Timeout|TCP/.test(kind)));`;
      assert.equal(await run(node, code), "[]\n");
    },

    async "exits although its node hangs"() {
      await using hung = await startRealNode();
      const code = `const held = await Promise.all(["a", "b", "c"].map((name) => locks.acquire(name, { ttlMs: 3_600_000 })));
        process.kill(${hung.pid}, "SIGSTOP");
        await Promise.all(held.map((lock) => lock.release()));`;
      await run(hung, code);
    },

    async "renews a lock while timers and clocks are mocked"() {
      const code = `const [sleep, now] = [setTimeout, Date.now];
        globalThis.setTimeout = Date.now = () => 0;
        Object.defineProperty(performance, "now", { value: () => 0 });
        await locks.request("mocked", { ttlMs: 4_000 }, async (lock) => {
          for (const end = now() + 4_000; now() < end; lock.check()) await new Promise((resolve) => sleep(resolve, 100));
        });`;
      await run(node, code);
    },

    async "is notified of an expiry during a system suspend"() {
      const setup = "const now = Date.now; let suspendedMs = 0; Date.now = () => now() + suspendedMs";
      const code = `const { signal } = await locks.acquire("suspend", { ttlMs: 3_600_000 });
        signal.onabort = () => console.log(signal.reason.reason);
        suspendedMs = 3_600_000;`;
      assert.equal(await run(node, code, setup), "expired\n");
    },

    async "fails at once if its CA file is missing"() {
      const code = `await locks.acquire("orders").catch((error) => console.log(error.message))`;
      assert.match(await run(node, code, `process.env.LEASEHOLD_TLS_CA = "no-such-file"`), /^cannot read LEASEHOLD_TLS_CA/);
    },
  };
  await Promise.all(Object.entries(cases).map(([title, play]) => context.test(title, play)));
});
