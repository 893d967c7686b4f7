// Compiles and runs every example in README.md.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { promisify } from "node:util";

import { readmeBlocks } from "./code-blocks.js";
import { listen, NEEDS_NODE, PACKAGE, startRealNode } from "./real-node.js";

const OPTIONS = ["--module", "NodeNext", "--target", "ES2022", "--lib", "ES2022,ESNext.Disposable", "--types", "node", "--strict"];

const run = promisify(execFile);

test("the README examples compile and run", async (context) => {
  const examples = readmeBlocks("ts");
  const { address } = await listen(context, (request, response) => void request.resume().on("end", () => response.end("3 orders")));

  const directory = `${PACKAGE}build/readme/`;
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const names = examples.map((_, number) => `${directory}example-${number}`);
  for (const [number, code] of examples.entries()) {
    writeFileSync(`${names[number]}.ts`, code.replaceAll("127.0.0.1:8000", address));
  }
  await run(process.execPath, [
    `${PACKAGE}node_modules/typescript/bin/tsc`,
    "--ignoreConfig",
    ...OPTIONS,
    ...names.map((name) => `${name}.ts`),
  ]);
  if (NEEDS_NODE.skip) return context.skip("the examples were only compiled");
  await using node = await startRealNode();
  const outputs = [];
  for (const name of names) outputs.push((await node.run(process.execPath, `${name}.js`)).replace(/\d+n/g, "N"));
  assert.deepEqual(outputs, [
    "working with token N\n",
    "",
    "acquired\n",
    "writing the report\n",
    "the leader is at 10.0.0.7:8080\n",
    "using GPU 0\n",
    "withdrawing\n",
    "granted jobs/a\n",
    "",
  ]);
});
