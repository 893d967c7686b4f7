// Workers on different nodes contend for few locks until standard input ends; a JSON line for every hold.
//
// They use the client of clients/typescript, which has to be built.

import { setTimeout as sleep } from "node:timers/promises";

import { Locks } from "../../../clients/typescript/dist/esm/index.js";

const NODES = process.env.LEASEHOLD_HTTP.split(",");
const LOCKS = process.env.LEASEHOLD_LOCKS.split(",");
const NAMESPACE = process.env.LEASEHOLD_NAMESPACE;
const WORKERS = Number(process.env.LEASEHOLD_WORKERS ?? "4");
const TTL_MS = 5_000;
const PAUSE_MS = 5;
/** Now and then a lock is held for so long that it has to be renewed. */
const LONG_MS = 600;

const stop = new AbortController();

/** CLOCK_MONOTONIC, in nanoseconds: one clock for all processes of a machine. */
const now = () => Number(process.hrtime.bigint());

/** Who has the lock, as another call of the API tells it. */
async function holder(name) {
  try {
    const request = {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ name, namespace: NAMESPACE }),
    };
    const node = NODES[Math.floor(Math.random() * NODES.length)];
    const response = await fetch(`http://${node}/v1/lock`, { ...request, signal: AbortSignal.timeout(1_000) });
    const [{ owner, token, metadata }] = (await response.json()).holders;
    return { owner, token, metadata };
  } catch {
    return null;
  }
}

async function hold(worker, node, lock) {
  const entered = now();
  const holds = [];
  for (const { name, token } of lock.grants) {
    holds.push({ worker, node, lock: name, token: String(token), owner: worker, entered, holder: await holder(name), seen: now() });
  }
  const end = now() + (Math.random() < 0.01 ? LONG_MS * 1_000_000 : 0);
  let until = entered;
  // After a loss, what was known before it counts.
  while (!lock.signal.aborted) {
    until = now() + Math.floor(lock.leftMs * 1_000_000);
    if (now() >= end) break;
    await sleep(10);
  }
  const left = Math.min(now(), until);
  for (const each of holds) console.log(JSON.stringify({ ...each, until, left }));
}

async function work(number) {
  const worker = `typescript-${number}`;
  // Clients follow the leader, so each worker lists only one node for its first hold. All nodes then serve some holds.
  let nodes = [NODES[number % NODES.length]];
  let locks = new Locks({ nodes, owner: worker });
  const options = { ttlMs: TTL_MS, signal: stop.signal, metadata: "http typescript" };
  while (!stop.signal.aborted) {
    // Now and then two at once.
    const first = Math.floor(Math.random() * LOCKS.length);
    const isPair = LOCKS.length > 1 && Math.random() < 0.1;
    const names = isPair ? [LOCKS[first], LOCKS[(first + 1) % LOCKS.length]] : [LOCKS[first]];
    try {
      await locks.request(names, options, (lock) => hold(worker, NODES.indexOf(nodes[lock.node]), lock));
    } catch (error) {
      if (!stop.signal.aborted) console.error(`${worker}: ${error}`);
    }
    if (nodes !== NODES) {
      await locks.close();
      nodes = NODES;
      locks = new Locks({ nodes, owner: worker });
    }
    await sleep(Math.random() * 2 * PAUSE_MS);
  }
}

process.stdin.on("end", () => stop.abort()).resume();
await Promise.all(Array.from({ length: WORKERS }, (_, number) => work(number)));
