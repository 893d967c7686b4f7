import { Locks } from "leasehold";

/** @typedef {{ acquire(name: string): Promise<{ release(): Promise<unknown> }>, close(): Promise<unknown> }} LoadClient */

const TTL_MS = 30_000;

/** @type {(library: string, addresses: string) => Promise<LoadClient>} */
async function connect(library, addresses) {
  if (library !== "leasehold") return (await import(`./${library}-plugin.mjs`)).connect(addresses, TTL_MS);
  const locks = new Locks({ nodes: addresses.split(",") });
  return { acquire: (name) => locks.acquire(name, { ttlMs: TTL_MS }), close: () => locks.close() };
}

/** Callers that acquire and release locks until they are stopped. */
export class Load {
  cycles = 0;
  isStopping = false;

  /** @param {string[]} words */
  async run([library = "", addresses = "", callers, _clients, _names, prefix]) {
    const client = await connect(library, addresses);
    const running = Array.from({ length: Number(callers) }, async (_, caller) => {
      for (let number = 0; !this.isStopping; number++) {
        const lock = await client.acquire(`${prefix}${caller}-${number}`);
        await lock.release();
        this.cycles++;
      }
    });
    await Promise.all(running);
    await client.close();
  }
}
