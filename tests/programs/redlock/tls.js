"use strict";
// redlock and ioredis over TLS. LEASEHOLD_REDIS names the servers, LEASEHOLD_TLS_CA the certificate.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { readFileSync } = require("node:fs");

const Redis = require("ioredis");
const { default: Redlock } = require("redlock");

const native = require("./native.js");

async function main() {
  const ca = readFileSync(process.env.LEASEHOLD_TLS_CA);
  for (const { host, port } of native.addresses()) {
    const client = new Redis({ host, port, tls: { ca } });
    const redlock = new Redlock([client], { retryCount: 0 });
    const name = `js-tls-${randomUUID()}`;
    const lock = await redlock.acquire([name], 30_000);
    await assert.rejects(redlock.acquire([name], 30_000));
    await lock.release();
    await (await redlock.acquire([name], 30_000)).release();
    client.disconnect();
    console.log(`redlock ${host}:${port}: over TLS one holds and another does not`);
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
