// Bundles the standby thread's code into a string in src/standby/thread-code.ts. An application's bundler leaves a string unchanged.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildSync } from "esbuild";

const directory = join(import.meta.dirname, "src/standby");
const { outputFiles } = buildSync({
  entryPoints: [join(directory, "thread-main.ts")],
  bundle: true,
  format: "iife",
  target: "es2025",
  minify: true,
  write: false,
});
const header = "// Generated from thread-main.ts by embed.mjs.";
writeFileSync(join(directory, "thread-code.ts"), `${header}\nexport const THREAD_CODE: string = ${JSON.stringify(outputFiles[0].text)};\n`);
