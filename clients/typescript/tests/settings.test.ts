import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import { createReader } from "../src/connection/sources.js";
import { Locks } from "../src/index.js";
import { type LocksOptions, resolveSettings } from "../src/settings.js";

const read = (options: LocksOptions, variables: Record<string, string> = {}) => resolveSettings(options, (name) => variables[name]);

test("only an address without a scheme defaults to port 7402", () => {
  assert.deepEqual(read({ nodes: ["[::1]", "a:80", "https://b"] }).nodes, ["http://[::1]:7402", "http://a", "https://b"]);
  assert.deepEqual(read({}).nodes, ["http://127.0.0.1:7402"]);
});

test("an address needs a host", () => {
  for (const input of ["", " , ", "http://", "::1"]) assert.throws(() => read({ nodes: input }), /^TypeError: nodes: .*(use|expected) /);
});

test("an access token is sent only over TLS or to localhost", () => {
  for (const secure of ["https://10.0.0.1:7402", "127.0.0.1:7402", "localhost:7402", "[::1]:7402"]) {
    assert.deepEqual(read({ nodes: secure, token: "t" }).token, { text: "t" });
  }
  for (const insecure of ["10.0.0.1:7402", "http://127.0.0.1.example.org:7402", "127.0.0.1:7402,10.0.0.1:7402"]) {
    for (const variable of ["LEASEHOLD_TOKEN", "LEASEHOLD_TOKEN_FILE"]) {
      assert.throws(() => read({ nodes: insecure }, { [variable]: "lht_t" }), /refusing to send the token/, insecure);
    }
  }
});

test("a fencing token in LEASEHOLD_TOKEN is ignored", () => {
  assert.equal(read({}, { LEASEHOLD_TOKEN: "1871234567890123456" }).token, undefined);
  assert.deepEqual(read({}, { LEASEHOLD_TOKEN: "lht_t" }).token, { text: "lht_t" });
  const both = read({}, { LEASEHOLD_TOKEN: "lht_t", LEASEHOLD_TOKEN_FILE: "a-file" });
  assert.deepEqual(both.token, { file: "a-file", variable: "LEASEHOLD_TOKEN_FILE" });
});

test("the ca and token options apply to the upgrade and to plain requests", async (context) => {
  const command = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout - -subj /CN=node";
  const { error, stdout: pem } = spawnSync("openssl", [...command.split(" "), "-addext", "subjectAltName=IP:127.0.0.1"]);
  if (error) return context.skip("OpenSSL is not installed");
  const requests: string[] = [];
  const server = createServer({ key: pem, cert: pem }, ({ url, headers }, response) => {
    requests.push(`${url} ${headers.authorization}`);
    response.writeHead(403).end('{"reason":"ACCESS_DENIED"}');
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const locks = new Locks({ nodes: `127.0.0.1:${(server.address() as AddressInfo).port}`, ca: `${pem}`, token: "t" });
  await assert.rejects(locks.acquire("orders"), { reason: "ACCESS_DENIED" });
  for (const call of ["connect", "hold"]) assert(requests.includes(`/v1/${call} Bearer t`), requests.join());
});

test("an endless token or CA file is rejected", () => {
  const readFile = createReader({ file: "/dev/zero", variable: "LEASEHOLD_TLS_CA" });
  assert.throws(readFile, /cannot read LEASEHOLD_TLS_CA: \/dev\/zero is larger than 16 MiB/);
});
