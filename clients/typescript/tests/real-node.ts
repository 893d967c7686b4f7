// Runs `leasehold dev` from $LEASEHOLD_BIN, or from the checkout's debug build.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from "node:net";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/** The package root and the built client, relative to the compiled tests. */
export const PACKAGE = fileURLToPath(new URL("../../", import.meta.url));
export const CLIENT_URL = new URL("../../dist/esm/index.js", import.meta.url);
export const BINARY = process.env.LEASEHOLD_BIN || fileURLToPath(new URL("../../../../target/debug/leasehold", import.meta.url));
const PASSWORD = "password-for-client-tests";
const START_ATTEMPTS_MAX = 5;

/** The options for a test that needs a real node. */
export const NEEDS_NODE = { skip: !process.env.LEASEHOLD_BIN && !existsSync(BINARY) };
if (NEEDS_NODE.skip) console.error(`SKIPPED: ${BINARY} is not built and LEASEHOLD_BIN is not set; tests against a real node do not run`);

export interface RealNode extends AsyncDisposable {
  readonly address: string;
  /** Runs a subcommand of `leasehold` against this node, and returns its output. */
  cli(...args: string[]): Promise<string>;
  readonly pid: number | undefined;
  readonly password: string;
  /** Runs a program whose clients use this node, and returns its output. */
  run(program: string, ...args: string[]): Promise<string>;
}

export async function runBinary(...args: string[]): Promise<string> {
  return (await promisify(execFile)(BINARY, args)).stdout;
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
      cli: (...args) => runBinary(...args, "--endpoints", `127.0.0.1:${port}`),
      pid: child.pid,
      password: PASSWORD,
      run: async (program, ...args) =>
        (await promisify(execFile)(program, args, { env: { ...process.env, LEASEHOLD_HTTP: address } })).stdout,
      async [Symbol.asyncDispose]() {
        // A test may have stopped the process.
        child.kill("SIGCONT");
        child.kill();
        await exited;
      },
    };
  }
}

/** Forwards connections to a node until it is cut. */
export async function startProxy(context: TestContext, node: RealNode) {
  const sockets: Socket[] = [];
  const server = createTcpServer((client) => {
    const upstream = connect(Number(node.address.split(":")[1]), "127.0.0.1");
    for (const socket of [client, upstream]) sockets.push(socket.on("error", () => {}));
    client.pipe(upstream).pipe(client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const cut = () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  context.after(cut);
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, connectionCount: () => sockets.length / 2, cut };
}

/** Serves HTTP on a free port until the test ends. */
export async function listen(context: TestContext, listener: RequestListener) {
  const server = createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  return { server, address: `127.0.0.1:${(server.address() as AddressInfo).port}` };
}
