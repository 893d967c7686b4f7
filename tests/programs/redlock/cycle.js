"use strict";
// Acquires and releases unused locks through Sentinel until standard input ends. Each cycle prints "ok" or its error.

const { randomUUID } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");

const Redis = require("ioredis");

const WORKERS = 4;
const PAUSE_MS = 30;
const RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

const addresses = process.env.LEASEHOLD_REDIS.split(",").map((address) => address.split(":"));
const sentinels = addresses.map(([host, port]) => ({ host, port: Number(port) }));
const client = new Redis({ name: process.env.LEASEHOLD_REDIS_MASTER, sentinels, failoverDetector: true });
client.on("error", console.error);

async function cycle(name) {
  if (!(await client.set(name, "me", "PX", 30_000, "NX"))) return "denied";
  return (await client.eval(RELEASE, 1, name, "me")) ? "ok" : "not held";
}

async function work() {
  while (!process.stdin.readableEnded) {
    console.log(await cycle(randomUUID()).catch(String));
    await sleep(PAUSE_MS);
  }
}

process.stdin.resume();
Promise.all(Array.from({ length: WORKERS }, work)).then(() => client.disconnect());
