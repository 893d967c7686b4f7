// Packs the built package into the directory given as an argument (default: this one). Unlike `npm pack`, this script omits the `scripts`
// of package.json: they cannot run without the sources, and npm warns about them on every install.

import { execSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const here = import.meta.dirname;
const manifest = JSON.parse(readFileSync(join(here, "package.json"), "utf8"));
for (const key of ["scripts", "devDependencies", "allowScripts"]) delete manifest[key];
const staged = mkdtempSync(join(tmpdir(), "leasehold-tarball-"));
try {
  for (const name of [...manifest.files, "README.md", "LICENSE"]) cpSync(join(here, name), join(staged, name), { recursive: true });
  writeFileSync(join(staged, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
  const env = { ...process.env, npm_config_pack_destination: resolve(process.argv[2] ?? here) };
  execSync("npm pack --loglevel=warn", { cwd: staged, env, stdio: "inherit" });
} finally {
  rmSync(staged, { recursive: true, force: true });
}
