// Runs `leasehold dev` from $LEASEHOLD_BIN, or from the checkout's debug build.

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";

const BINARY = process.env.LEASEHOLD_BIN || fileURLToPath(new URL("../../../../target/debug/leasehold", import.meta.url));
const PASSWORD = "password-for-client-tests";
const START_ATTEMPTS_MAX = 5;

/** The options for a test that needs a real node. */
export const NEEDS_NODE = { skip: !process.env.LEASEHOLD_BIN && !existsSync(BINARY) };
if (NEEDS_NODE.skip) console.error(`SKIPPED: ${BINARY} is not built and LEASEHOLD_BIN is not set; tests against a real node do not run`);

export interface RealNode extends AsyncDisposable {
  readonly address: string;
  forceRelease(name: string, token: bigint): Promise<void>;
}

export async function startRealNode(): Promise<RealNode> {
  // The node needs four consecutive ports, and exits if one is in use.
  for (let attempt = 1; ; attempt += 1) {
    const port = randomInt(20_000, 30_000);
    const address = `127.0.0.1:${port + 2}`;
    const child = spawn(BINARY, ["dev", "--port", `${port}`], { env: { ...process.env, LEASEHOLD_CONSOLE_PASSWORD: PASSWORD } });
    const [exited, log] = [once(child, "exit"), text(child.stderr)];
    const isReady = await Promise.race([once(createInterface(child.stdout), "line").then(() => true), exited.then(() => false)]);
    if (!isReady && attempt === START_ATTEMPTS_MAX) throw new Error(`cannot start ${BINARY}: ${await log}`);
    if (!isReady) continue;
    process.once("exit", () => child.kill());
    return {
      address,
      async forceRelease(name, token) {
        const headers = { authorization: `Bearer ${PASSWORD}`, "content-type": "application/json" };
        const body = JSON.stringify({ name, token: String(token), reason: "test" });
        const response = await fetch(`http://${address}/v1/force-release`, { method: "POST", headers, body });
        if (!response.ok) throw new Error(await response.text());
      },
      async [Symbol.asyncDispose]() {
        child.kill();
        await exited;
      },
    };
  }
}
