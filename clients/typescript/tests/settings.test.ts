import assert from "node:assert/strict";
import { test } from "node:test";

import { type LocksOptions, settings } from "../src/settings.js";

const read = (options: LocksOptions, variables: Record<string, string> = {}) => settings(options, (name) => variables[name]);

test("addresses are read as people write them", () => {
  for (const [written, meant] of [
    ["10.0.0.1:7402", "http://10.0.0.1:7402"],
    ["10.0.0.1", "http://10.0.0.1:7402"],
    ["node-1.example.org:80", "http://node-1.example.org"],
    ["[::1]:7402", "http://[::1]:7402"],
    ["[::1]", "http://[::1]:7402"],
    ["shop_locks_1.:80/locks//", "http://shop_locks_1./locks"],
    ["HTTPS://Locks", "https://locks"],
    ["http://10.0.0.1:9000/", "http://10.0.0.1:9000"],
    ["https://example.org/locks/", "https://example.org/locks"],
  ]) {
    assert.deepEqual(read({ nodes: written ?? "" }).nodes, [meant]);
  }
  assert.deepEqual(read({}, { LEASEHOLD_HTTP: "a:1, b:2," }).nodes, ["http://a:1", "http://b:2"]);
  assert.deepEqual(read({ nodes: [`"a:1";'b:2'\tc:3`, ""] }).nodes, ["http://a:1", "http://b:2", "http://c:3"]);
  assert.deepEqual(read({}).nodes, ["http://127.0.0.1:7402"]);
});

test("an address that is none is refused, without the password in it", () => {
  for (const written of ["", " , ", "ftp://10.0.0.1", "http://", "a:7402?x", "a#", "a:0", "a:65536", "a:x", "::1", "me@a"]) {
    assert.throws(() => read({ nodes: written }), /^TypeError: nodes: .*(use|expected) /, written);
  }
  for (const written of [
    "http://me:secret@10.0.0.1:7402",
    "http://me:secret@10.0.0.1:x",
    "http://me:secret,1@10.0.0.1:1",
    "10.0.0.1:1?token=secret",
  ]) {
    assert.throws(
      () => read({ nodes: written }),
      ({ message }: Error) => !message.includes("secret") && message.includes("10.0.0.1:"),
    );
  }
});

test("certificates of one's own mean TLS", () => {
  assert.deepEqual(read({ nodes: "10.0.0.1:7402" }, { LEASEHOLD_TLS_CA: "ca.pem" }).nodes, ["https://10.0.0.1:7402"]);
  assert.deepEqual(read({ nodes: "10.0.0.1:7402", ca: "…" }).nodes, ["https://10.0.0.1:7402"]);
});

test("a token goes only where nobody reads it on its way", () => {
  for (const safe of ["https://10.0.0.1:7402", "127.0.0.1:7402", "localhost:7402", "[::1]:7402"]) {
    assert.deepEqual(read({ nodes: safe, token: "t" }).token, { text: "t" });
  }
  for (const open of ["10.0.0.1:7402", "http://127.0.0.1.example.org:7402", "127.0.0.1:7402,10.0.0.1:7402"]) {
    for (const variable of ["LEASEHOLD_TOKEN", "LEASEHOLD_TOKEN_FILE"]) {
      assert.throws(() => read({ nodes: open }, { [variable]: "lht_t" }), /refusing to send the token/, open);
    }
  }
});

test("a fencing token is no access token", () => {
  assert.equal(read({}, { LEASEHOLD_TOKEN: "1871234567890123456" }).token, undefined);
  assert.deepEqual(read({}, { LEASEHOLD_TOKEN: "lht_t" }).token, { text: "lht_t" });
  const both = read({}, { LEASEHOLD_TOKEN: "lht_t", LEASEHOLD_TOKEN_FILE: "a-file" });
  assert.deepEqual(both.token, { file: "a-file", variable: "LEASEHOLD_TOKEN_FILE" });
});
