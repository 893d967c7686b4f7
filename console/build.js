// Compiles the console into the crate that serves it, or into the directory given as an argument. See README.md.

import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const here = import.meta.dirname;
const out = process.argv[2] ?? join(here, "../crates/frontend/src/http/console");
const preact = join(here, "node_modules/preact");

mkdirSync(out, { recursive: true });
const scripts = () => readdirSync(out).filter((file) => file.endsWith(".js"));
for (const file of scripts()) rmSync(join(out, file));
execFileSync(process.execPath, [join(here, "node_modules/typescript/bin/tsc"), "--project", here, "--outDir", out], { stdio: "inherit" });
for (const file of scripts()) {
  const text = readFileSync(join(out, file), "utf8");
  // Reduce the compiler's indentation, which makes the files a third smaller.
  const compact = text.replace(/^(?: {4})+/gm, (blanks) => " ".repeat(blanks.length / 4));
  writeFileSync(join(out, file), `// @generated from console/src by console/build.js. Do not edit.\n${compact}`);
}

const { version } = JSON.parse(readFileSync(join(preact, "package.json"), "utf8"));
const licence = `/*! Preact ${version}\n\n${readFileSync(join(preact, "LICENSE"), "utf8").trim()}\n*/\n`;
const module = (path) => readFileSync(join(preact, path), "utf8").replace(/\n?\/\/# sourceMappingURL.*\s*$/, "\n");
writeFileSync(join(out, "preact.js"), licence + module("dist/preact.mjs"));
// Browsers resolve modules only by URL, so rewrite the bare import.
writeFileSync(
  join(out, "hooks.js"),
  `/*! Preact ${version}: preact.js has the licence. */\n` + module("hooks/dist/hooks.mjs").replace('from"preact"', 'from"./preact.js"'),
);
