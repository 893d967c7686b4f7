// Compiles and runs every example in README.md.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { NEEDS_NODE, startRealNode } from "./real-node.js";

/** The package root, relative to the compiled tests. */
const PACKAGE = fileURLToPath(new URL("../../", import.meta.url));
const OPTIONS = ["--module", "NodeNext", "--target", "ES2022", "--lib", "ES2022,ESNext.Disposable", "--types", "node", "--strict"];

const run = promisify(execFile);

test("the README examples compile and run", async (context) => {
  const examples = [...readFileSync(`${PACKAGE}README.md`, "utf8").matchAll(/^```ts\n(.*?)^```/gms)].map(([, code = ""]) => code);
  const server = createServer((request, response) => void request.resume().on("end", () => response.end("3 orders")));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  const { port } = server.address() as AddressInfo;

  const directory = `${PACKAGE}build/readme/`;
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const names = examples.map((_, number) => `${directory}example-${number}`);
  for (const [number, code] of examples.entries()) {
    writeFileSync(`${names[number]}.ts`, code.replaceAll("127.0.0.1:8000", `127.0.0.1:${port}`));
  }
  await run(process.execPath, [
    `${PACKAGE}node_modules/typescript/bin/tsc`,
    "--ignoreConfig",
    ...OPTIONS,
    ...names.map((name) => `${name}.ts`),
  ]);
  if (NEEDS_NODE.skip) return context.skip("the examples were only compiled");
  await using node = await startRealNode();
  const env = { ...process.env, LEASEHOLD_HTTP: node.address };
  const outputs = [];
  for (const name of names) outputs.push((await run(process.execPath, [`${name}.js`], { env })).stdout.replace(/\d+n|[\d.]+ ms/g, "N"));
  assert.deepEqual(outputs, [
    "working under fencing token N\n",
    "",
    "using GPU 0\nrunning the job\n",
    "",
    "true [ 'web-1:8080' ]\ngranted services/api\nthe leader is at web-1:8080\n",
    "",
    "orders acquired: waited N, held N\norders released: waited N, held N\n",
  ]);
});
