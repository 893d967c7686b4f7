// Bundles programs that use the built package, as for a serverless function or a web page.

import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";

import { NEEDS_NODE, PACKAGE, startRealNode } from "./real-node.js";

type Webpack = (config: object) => Promise<{ compilation: Record<"errors" | "warnings", Error[]> }>;

const WEBPACK = join(PACKAGE, "../../target/tools/webpack/node_modules/webpack");
const IS_REQUIRED = /^1$|\bnode\b/.test(process.env.LEASEHOLD_CLIENTS_REQUIRED ?? "");
const USAGE = `locks.request("orders", () => "held").then(console.log);`;

test("a webpack bundle takes a lock", NEEDS_NODE, async (context) => {
  if (!existsSync(WEBPACK)) {
    const problem = "webpack is not installed (tests/programs/install installs it)";
    assert.ok(!IS_REQUIRED, `${problem}, and LEASEHOLD_CLIENTS_REQUIRED requires node`);
    console.error(`SKIPPED: ${problem}`);
    return context.skip();
  }
  const webpack: Webpack = promisify(createRequire(import.meta.url)(WEBPACK));
  const directory = mkdtempSync(join(tmpdir(), "leasehold-webpack-"));
  context.after(() => rmSync(directory, { recursive: true }));
  mkdirSync(join(directory, "node_modules"));
  symlinkSync(PACKAGE, join(directory, "node_modules/leasehold"));
  writeFileSync(join(directory, "program.cjs"), `const { locks } = require("leasehold"); ${USAGE}`);
  writeFileSync(join(directory, "program.mjs"), `import { locks } from "leasehold"; ${USAGE}`);
  const bundle = async (config: object) => {
    const { compilation } = await webpack({ context: directory, entry: "./program.cjs", target: "node", mode: "none", ...config });
    return [...compilation.errors, ...compilation.warnings].map(({ message }) => message);
  };
  await using node = await startRealNode();
  const requireHeld = async () => assert.equal(await node.run(process.execPath, join(directory, "dist/main.js")), "held\n");
  const output = { path: join(directory, "dist") };

  for (const entry of ["./program.cjs", "./program.mjs"]) {
    await context.test(`${entry} builds for browsers without Node.js modules`, async () => {
      assert.deepEqual(await bundle({ entry, output, target: "web" }), []);
    });
    for (const mode of ["development", "production"]) {
      await context.test(`${entry} in ${mode} mode`, async () => {
        assert.deepEqual(await bundle({ entry, output, mode }), []);
        await requireHeld();
      });
    }
  }
  await context.test("without the `module` condition", async () => {
    assert.deepEqual(await bundle({ output, resolve: { conditionNames: ["require", "node"] } }), []);
    await requireHeld();
  });
});
