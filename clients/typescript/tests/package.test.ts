// Installs the package with the commands in README.md, and loads it with each supported module system.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";

import { readmeBlocks } from "./code-blocks.js";
import { PACKAGE } from "./real-node.js";

const NPM_SETTINGS = "export npm_config_offline=true npm_config_audit=false npm_config_fund=false";
const USAGE_SOURCE = `import { FakeLocks, type Lock, type LockClient, Locks, locks } from "leasehold";
export const held: Promise<Lock> = new Locks({ nodes: "127.0.0.1:7402" }).acquire("orders");
export const tried: Promise<Lock | null> = locks.acquire("orders", { ifAvailable: true });
export const done: Promise<number> = locks.request("orders", async (lock) => Number(lock.token));
export const clients: LockClient[] = [locks, new FakeLocks()];
// A mapped type has only the public members, like a mock.
type Mock<T> = { [K in keyof T]: T[K] };
export const mocks = (client: Mock<LockClient>, lock: Mock<Lock>): [LockClient, Lock] => [client, lock];
`;

/** Runs a program. Errors include its stdout, where `tsc` writes diagnostics. */
const run = (program: string, args: string[], cwd: string) =>
  promisify(execFile)(program, args, { cwd }).catch((error: Error & { stdout: string }) => {
    throw new Error(`${error.message}${error.stdout}`);
  });

test("the built package works for ES modules, CommonJS and TypeScript", async () => {
  const directory = mkdtempSync(join(tmpdir(), "leasehold-package-"));
  try {
    // The build replaces dist/, which other tests are using, so it runs in a copy.
    const checkout = join(directory, "checkout");
    const isSource = (path: string) => !/^(node_modules|dist|build|.*\.tgz)$/.test(basename(path));
    cpSync(PACKAGE, join(checkout, "clients/typescript"), { recursive: true, filter: isSource });
    cpSync(`${PACKAGE}../../LICENSE`, join(checkout, "LICENSE"));
    symlinkSync(`${PACKAGE}node_modules`, join(checkout, "clients/typescript/node_modules"));
    writeFileSync(join(directory, "package.json"), '{ "private": true }');
    const commands = readmeBlocks("sh").find((block) => block.startsWith("npm --prefix")) ?? "";
    await run("sh", ["-ec", `${NPM_SETTINGS}; LEASEHOLD="$1"\n${commands}`, "sh", checkout], directory);
    rmSync(checkout, { recursive: true });
    assert.equal(JSON.parse(readFileSync(join(directory, "node_modules/leasehold/package.json"), "utf8")).scripts, undefined);

    const printTypes = "console.log(typeof Locks, typeof locks.request)";
    const asModule = await run(
      process.execPath,
      ["--input-type=module", "-e", `import { Locks, locks } from "leasehold"; ${printTypes}`],
      directory,
    );
    assert.equal(asModule.stdout, "function function\n");
    const asCommonJs = await run(process.execPath, ["-e", `const { Locks, locks } = require("leasehold"); ${printTypes}`], directory);
    assert.equal(asCommonJs.stdout, "function function\n");

    writeFileSync(join(directory, "module.mts"), USAGE_SOURCE);
    writeFileSync(join(directory, "common.cts"), USAGE_SOURCE);
    // Use the browser's types without those of Node.js. An application may have an older target than the package.
    const options = ["--noEmit", "--strict", "--target", "ES2022", "--lib", "ES2022,DOM", "--types", ""];
    const check = (...more: string[]) =>
      run(process.execPath, [`${PACKAGE}node_modules/typescript/bin/tsc`, ...options, ...more], directory);
    await check("--module", "Node16", "module.mts", "common.cts");
    await check("--module", "ESNext", "--moduleResolution", "Bundler", "module.mts");
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});
