// Tests in a real browser, whose tabs load the built client from a proxy in front of a real node.

import assert from "node:assert/strict";
import { createReadStream } from "node:fs";
import { request as forward, type IncomingMessage } from "node:http";
import { connect } from "node:net";
import { pipeline } from "node:stream";
import { test } from "node:test";

import { Browser, findChromium } from "./browser.js";
import { listen, NEEDS_NODE, PACKAGE, startRealNode } from "./real-node.js";

/**
 * With `?throttled`, every timer fires 1.5 s late, as it can in a background tab. With `?hidden`, a timer fires a minute late if it is the
 * fifth in a chain, as it can once a tab has been hidden for five minutes.
 */
const PAGE = `<script type="module">
  const [{ setTimeout }, { send }] = [globalThis, WebSocket.prototype];
  let chainLength = 0;
  if (location.search === "?hidden") globalThis.setTimeout = (action, ms) => {
    const length = chainLength + 1;
    return setTimeout(() => { chainLength = length; action(); chainLength = 0; }, length < 5 ? ms : ms + 60_000);
  };
  if (location.search === "?throttled") globalThis.setTimeout = (action, ms) => setTimeout(action, ms + 1500);
  WebSocket.prototype.send = function (text) {
    send.call(this, text);
    for (const { call } of JSON.parse(text)) globalThis["on" + call]?.(this);
  };
  Object.assign(globalThis, await import("/dist/esm/index.js"));
</script>`;
const acquire = (name: string, ttlMs = 3_600_000) => `locks.acquire("${name}", { ttlMs: ${ttlMs} }).then((one) => void (self.lock = one))`;
const program = findChromium();

test("locks work across browser tabs", { skip: program ? NEEDS_NODE.skip : "Chromium is not installed" }, async (context) => {
  await using node = await startRealNode();
  const { hostname: host, port } = new URL(`http://${node.address}`);
  const { server, address } = await listen(context, (request, response) => {
    const { url: path = "", method, headers } = request;
    const relay = (reply: IncomingMessage) => reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    if (path.startsWith("/v1/"))
      pipeline(
        request,
        forward({ host, port, path, method, headers }, relay).on("error", () => {}),
        () => {},
      );
    else if (path.endsWith(".js")) createReadStream(`${PACKAGE}${path}`).pipe(response.setHeader("content-type", "text/javascript"));
    else response.setHeader("content-type", "text/html").end(PAGE);
  });
  const rejectedProtocols: string[] = [];
  server.on("upgrade", ({ url, headers }, socket) => {
    const protocols = headers["sec-websocket-protocol"] ?? "";
    if (!protocols.includes("bearer")) {
      const upstream = connect(Number(port), host);
      const fields = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
      upstream.write(`GET ${url} HTTP/1.1\r\n${fields.join("")}\r\n`);
      pipeline(socket, upstream, socket, () => {});
    } else {
      rejectedProtocols.push(protocols);
      socket.destroy();
    }
  });
  await using browser = new Browser(program ?? "");
  const open = (query = "") => browser.open(`http://${address}/${query}`);

  await context.test("closing a page releases its lock", async () => {
    const [first, second] = [await open(), await open()];
    await first.run(acquire("closed"));
    assert.equal(await second.run("locks.acquire('closed', { ifAvailable: true })"), null);
    await Promise.all([second.run(acquire("closed")), first.close()]);
  });

  await context.test("the token is sent as a subprotocol, and plain requests are used if the upgrade fails", async () => {
    const tab = await open();
    assert.equal(await tab.run(`new Locks({ token: "${node.password}" }).request("plain", () => "held")`), "held");
    assert.deepEqual(rejectedProtocols, [`leasehold.v1, leasehold.bearer.${node.password}`]);
  });

  await context.test("reads and watches work in a page", async () => {
    const tab = await open();
    await tab.run(`locks.watch("read").then((events) => void (self.events = events))`);
    await tab.run(acquire("read"));
    assert.equal(await tab.run("events.next().then(({ value }) => value.type)"), "granted");
    assert.equal(await tab.run("locks.get('read').then(({ isHeld }) => isHeld)"), true);
  });

  await context.test("a tab with throttled timers keeps its connection", async () => {
    const tab = await open("?throttled");
    await tab.run(acquire("throttled"));
    await tab.run(`void new Locks({ onWait() {} }).acquire("throttled")`);
    const nextPing = "new Promise((resolve) => { self.onping = resolve; })";
    assert.equal(await tab.run(`(async () => (await ${nextPing}) === (await ${nextPing}))()`), true);
  });

  await context.test("a tab that has been hidden for long renews its lock", async () => {
    const tab = await open("?hidden");
    await tab.run(acquire("hidden", 24_000));
    const nextRenewal = "new Promise((resolve) => { self.onhold = resolve; lock.signal.onabort = resolve; })";
    assert.equal(await tab.run(`${nextRenewal}.then(() => lock.signal.aborted)`), false);
  });

  await context.test("a tab that is frozen past the TTL loses its lock", async () => {
    const [first, second] = [await open(), await open()];
    await first.run(acquire("frozen", 2_000));
    await first.call("Page.setWebLifecycleState", { state: "frozen" });
    await second.run(acquire("frozen"));
    await first.call("Page.setWebLifecycleState", { state: "active" });
    assert.equal(await first.run("lock.signal.aborted && lock.signal.reason.reason"), "expired");
  });
});
