// Compiles the package into dist/esm for `import` and dist/cjs for `require`.

import { execFileSync, execSync } from "node:child_process";
import { copyFileSync, existsSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";

process.chdir(import.meta.dirname);
// `npm install DIRECTORY` runs this script without installing the tools first.
if (!existsSync("node_modules/typescript") || !existsSync("node_modules/esbuild")) {
  execSync("npm ci --prefix . --include=dev --global=false --ignore-scripts --no-audit --no-fund", { stdio: "inherit" });
}
const tsc = join(dirname(createRequire(import.meta.url).resolve("typescript/package.json")), "bin/tsc");

await import("./embed.mjs");
// The compiler does not remove the output of a deleted source, and `npm test` runs every test in build/.
for (const output of ["dist", "build"]) rmSync(output, { recursive: true, force: true });
for (const project of ["tsconfig.json", "tsconfig.cjs.json"]) {
  execFileSync(process.execPath, [tsc, "-p", project], { stdio: "inherit" });
}
// The package has `"type": "module"`, so the CommonJS build needs an override.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
copyFileSync("../../LICENSE", "LICENSE");
