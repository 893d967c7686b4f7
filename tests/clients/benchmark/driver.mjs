// The TypeScript driver of tests/clients/speed. __init__.py describes its commands.
// The argument is the path of the built Leasehold client. NODE_PATH names the directory with ioredis and redlock.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const require = createRequire(import.meta.url);
const Redis = require("ioredis");
const { default: Redlock } = require("redlock");
const { Locks } = await import(pathToFileURL(process.argv[2]));

const TTL_MS = 30_000;

function connect(library, addresses) {
  if (library === "redis") {
    const redis = new Redis(`redis://${addresses}`);
    const redlock = new Redlock([redis]);
    return { acquire: (name) => redlock.acquire([name], TTL_MS), close: () => redis.quit() };
  }
  const locks = new Locks({ nodes: addresses.split(",") });
  return { acquire: (name) => locks.acquire(name, { ttlMs: TTL_MS }), close: () => locks.close?.() };
}

function start(library, addresses, callers, _clients, _names, prefix) {
  const client = connect(library, addresses);
  let cycles = 0;
  let isStopping = false;
  // A failed caller is an unhandled rejection, which ends the process.
  const running = Array.from({ length: Number(callers) }, async (_, caller) => {
    for (let number = 0; !isStopping; number++) {
      const lock = await client.acquire(`${prefix}${caller}-${number}`);
      await lock.release();
      cycles++;
    }
  });
  async function stop() {
    isStopping = true;
    await Promise.all(running);
    await client.close();
  }
  return { cycles: () => cycles, stop };
}

let load;
for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...parameters] = line.split(" ");
  if (command === "start") load = start(...parameters);
  if (command === "stop") await load.stop();
  console.log(`${load.cycles()} ${process.hrtime.bigint()}`);
}
process.exit(0);
