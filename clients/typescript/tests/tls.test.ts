// A node with a certificate of its own authority, as `leasehold secret` makes them.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer as createPlainServer } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";

import { settings } from "../src/settings.js";
import { transport } from "../src/transport.js";

const folder = mkdtempSync(join(tmpdir(), "leasehold-tls-"));

function certificate(): { cert: string; key: string } | undefined {
  const [cert, key] = [join(folder, "cert.pem"), join(folder, "key.pem")];
  const names = ["-subj", "/CN=node-1", "-addext", "subjectAltName=IP:127.0.0.1"];
  const kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
  try {
    execFileSync("openssl", ["req", "-x509", ...kind, ...names, "-out", cert, "-keyout", key], { stdio: "ignore" });
    return { cert: readFileSync(cert, "utf8"), key: readFileSync(key, "utf8") };
  } catch {
    return undefined;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

const own = certificate();

test("a node is trusted by the certificates that were given, and gets the token", {
  skip: own ? false : "there is no openssl",
}, async () => {
  const server = createServer(own ?? {}, (request, answer) => void answer.end(request.headers.authorization));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const node = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const request = { url: `https://${node}/v1/hold`, body: "{}", signal: AbortSignal.timeout(10_000), outlivesPage: false };
  try {
    const trusting = await transport(settings({ nodes: node, ca: own?.cert ?? "", token: "t" }));
    assert.deepEqual(await trusting(request), { status: 200, text: "Bearer t" });
    const strange = await transport(settings({ nodes: `https://${node}`, token: "t" }));
    await assert.rejects(strange(request), /certificate/);
  } finally {
    server.close();
    server.closeAllConnections();
  }
});

test("a token is read again after its rotation", async (context) => {
  const file = join(mkdtempSync(join(tmpdir(), "leasehold-token-")), "token");
  context.after(() => rmSync(dirname(file), { recursive: true }));
  const server = createPlainServer((request, answer) => {
    answer.writeHead(request.headers.authorization === "Bearer lht_new" ? 200 : 401).end(request.headers.authorization);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const nodes = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  writeFileSync(file, "lht_old\n");
  const post = await transport(settings({ nodes }, (name) => (name === "LEASEHOLD_TOKEN_FILE" ? file : undefined)));
  const ask = () => post({ url: `http://${nodes}/`, body: "{}", signal: AbortSignal.timeout(10_000), outlivesPage: false });
  assert.deepEqual(await ask(), { status: 401, text: "Bearer lht_old" });
  writeFileSync(file, "lht_new\n");
  assert.deepEqual(await Promise.all([ask(), ask()]), Array(2).fill({ status: 200, text: "Bearer lht_new" }));
});

test("a file that is not there is an error at once", async () => {
  for (const variable of ["LEASEHOLD_TLS_CA", "LEASEHOLD_TOKEN_FILE"]) {
    const missing = transport(settings({}, (name) => (name === variable ? "no-such-file" : undefined)));
    await assert.rejects(missing, ({ message }: Error) => message.startsWith(`cannot read ${variable}`));
  }
});
