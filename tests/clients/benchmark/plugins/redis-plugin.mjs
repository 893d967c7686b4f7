import Redis from "ioredis";
import Redlock from "redlock";

/** @type {(address: string, ttlMs: number) => import("../../drivers/typescript/load.mjs").LoadClient} */
export function connect(address, ttlMs) {
  const redis = new Redis(`redis://${address}`);
  const redlock = new Redlock([redis]);
  return { acquire: (name) => redlock.acquire([name], ttlMs), close: () => redis.quit() };
}
