// Finds Deno among the test tools, or on the PATH.

import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

import { NEEDS_NODE, PACKAGE } from "./real-node.js";

const INSTALLED = join(PACKAGE, "../../target/tools/deno/node_modules/.bin/deno");

const probe = spawnSync(existsSync(INSTALLED) ? INSTALLED : "deno", ["eval", "console.log(Deno.execPath())"], { encoding: "utf8" });

/** The executable itself. The command of the npm package is a Node.js program that starts it. */
export const DENO = probe.status === 0 ? probe.stdout.trim() : "deno";
/** The options for a test that needs Deno and a real node. */
export const NEEDS_DENO = { skip: probe.status === 0 ? NEEDS_NODE.skip : "Deno is not installed" };
