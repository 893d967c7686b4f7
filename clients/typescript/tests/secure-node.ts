// Runs a node that requires TLS and access tokens, which `leasehold dev` cannot do.

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { TestContext } from "node:test";

import { BINARY, runBinary } from "./real-node.js";
import { temporaryDirectory, until } from "./steps.js";

const START_ATTEMPTS_MAX = 5;

export interface SecureNode {
  readonly url: string;
  /** The CA certificate, in PEM format. */
  readonly ca: string;
  /** Runs a subcommand of `leasehold` with the cluster secret, and returns its output. */
  cli(...args: string[]): Promise<string>;
}

/** The node runs until the test ends. */
export async function startSecureNode(context: TestContext): Promise<SecureNode> {
  const directory = temporaryDirectory(context);
  const secret = join(directory, "secret");
  writeFileSync(secret, await runBinary("secret"), { mode: 0o600 });
  const ca = await runBinary("secret", "ca", secret);
  // The node exits if one of its ports is in use.
  for (let attempt = 1; attempt <= START_ATTEMPTS_MAX; attempt += 1) {
    const port = randomInt(20_000, 30_000);
    const listeners = ["listen", "peer-listen", "http-listen"].map((name, index) => `--${name}=127.0.0.1:${port + index}`);
    const flags = [`--data-dir=${directory}/${attempt}`, `--secret-file=${secret}`, ...listeners];
    const child = spawn(BINARY, ["serve", ...flags], { stdio: "ignore" });
    const exited = once(child, "exit");
    context.after(() => child.kill("SIGKILL") && exited);
    const cli = (...args: string[]) => runBinary(...args, `--endpoints=127.0.0.1:${port}`, `--secret-file=${secret}`);
    const requireTokens = () =>
      cli("access", "require", "on").then(
        () => true,
        () => false,
      );
    await until("the node is ready", async () => child.exitCode !== null || (await requireTokens()));
    if (child.exitCode === null) return { url: `https://127.0.0.1:${port + 2}`, ca, cli };
  }
  throw new Error(`cannot start ${BINARY} with TLS`);
}
