// Extracts the code blocks of README.md, so that tests can run them verbatim.

import { readFileSync } from "node:fs";

import { PACKAGE } from "./real-node.js";

export function readmeBlocks(language: string): string[] {
  const block = new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, "gms");
  return [...readFileSync(`${PACKAGE}README.md`, "utf8").matchAll(block)].map(([, code = ""]) => code);
}
