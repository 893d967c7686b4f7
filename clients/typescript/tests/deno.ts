// Finds Deno among the test tools, or on the PATH.

import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

import { NEEDS_NODE, PACKAGE } from "./real-node.js";

const INSTALLED = join(PACKAGE, "../../target/tools/deno/node_modules/.bin/deno");

export const DENO = existsSync(INSTALLED) ? INSTALLED : "deno";
/** The options for a test that needs Deno and a real node. */
export const NEEDS_DENO = { skip: spawnSync(DENO, ["--version"]).status === 0 ? NEEDS_NODE.skip : "Deno is not installed" };
