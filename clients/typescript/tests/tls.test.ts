// Tests for TLS with a private CA, and for reading the CA and the access token from files.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";

import { Locks } from "../src/index.js";
import { createReader } from "../src/sources.js";
import { FakeCluster } from "./fake-cluster.js";

const directory = mkdtempSync(join(tmpdir(), "leasehold-tls-"));
after(() => rmSync(directory, { recursive: true }));
afterEach(() => {
  delete process.env.LEASEHOLD_TOKEN_FILE;
  delete process.env.LEASEHOLD_TLS_CA;
});

function createCertificate(): { cert: string; key: string } | undefined {
  const [cert, key] = [join(directory, "cert.pem"), join(directory, "key.pem")];
  const names = ["-subj", "/CN=node-1", "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost"];
  const keyOptions = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
  try {
    execFileSync("openssl", ["req", "-x509", ...keyOptions, ...names, "-out", cert, "-keyout", key], { stdio: "ignore" });
    return { cert: readFileSync(cert, "utf8"), key: readFileSync(key, "utf8") };
  } catch {
    return undefined;
  }
}

const credentials = createCertificate();
const skip = credentials ? false : "OpenSSL is not installed";

for (const upgrade of ["accepts", "rejects"] as const) {
  test(`the CA and the token are used if the node ${upgrade} the upgrade`, { skip }, async () => {
    await using cluster = await FakeCluster.start(1, credentials);
    const [node] = cluster.nodes;
    assert(node);
    Object.assign(node, { upgrade, token: "t" });
    for (const nodes of [node.address, node.address.replace("127.0.0.1", "localhost")]) {
      await new Locks({ nodes, ca: credentials?.cert ?? "", token: "t" }).request("orders", () => {});
    }
    assert.equal(node.plainRequests > 0, upgrade === "rejects");
  });

  test(`a rotated token is read if the node ${upgrade} the upgrade`, async () => {
    await using cluster = await FakeCluster.start(1);
    const [node] = cluster.nodes;
    assert(node);
    Object.assign(node, { upgrade, token: "lht_old" });
    const file = join(directory, `token-${upgrade}`);
    process.env.LEASEHOLD_TOKEN_FILE = file;
    const locks = new Locks(node.address);
    const cycle = (name: string) => locks.request(name, () => {});
    await assert.rejects(cycle("a"), /^TypeError: cannot read LEASEHOLD_TOKEN_FILE/);
    writeFileSync(file, "lht_old\n");
    await cycle("a");

    node.revoke("lht_new");
    writeFileSync(file, "two\nlines");
    await assert.rejects(cycle("a"), { reason: "UNAUTHENTICATED" });
    writeFileSync(file, "lht_new\n");
    await Promise.all(["a", "b", "c"].map(cycle));
  });
}

test("a certificate from an untrusted CA is rejected", { skip }, async () => {
  await using cluster = await FakeCluster.start(1, credentials);
  const locks = new Locks(`https://${cluster.addresses[0]}`);
  await assert.rejects(locks.acquire("orders", { ifAvailable: true, ttlMs: 6_000 }), /certificate/);
});

test("a missing CA file fails the acquire immediately", async () => {
  process.env.LEASEHOLD_TLS_CA = "no-such-file";
  await assert.rejects(new Locks("127.0.0.1:1").acquire("orders"), /^TypeError: cannot read LEASEHOLD_TLS_CA/);
});

test("files saved on Windows are decoded", async () => {
  const file = join(directory, "windows");
  const read = await createReader({ file, variable: "FILE" });
  for (const text of ["a\r\nb\r\n", "\ufeffa\r\nb\r\n"]) {
    for (const bytes of [Buffer.from(text), Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
      writeFileSync(file, bytes);
      assert.equal(read(), "a\nb\n");
    }
  }
});
