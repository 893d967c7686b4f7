// A fake cluster with fault injection. Its nodes implement the API in docs/http.md on one shared table of exclusive locks.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createServer as createTlsServer, type ServerOptions } from "node:https";
import { type AddressInfo, connect, createServer as createListener } from "node:net";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";

import { accept, frame } from "./websocket.js";

/** The built client, relative to the compiled tests. */
const CLIENT_URL = new URL("../../dist/esm/", import.meta.url);

/** Minimum interval between the sweeps that waiting requests trigger. */
const SWEEP_INTERVAL_MS = 10;

interface HoldRequest {
  owner?: string;
  id: string;
  locks: { name: string }[];
  ttl_ms: number;
  wait_ms?: number;
  token?: string;
  client?: string;
  actor?: string;
}

interface Hold extends HoldRequest {
  state: "waiting" | "held" | "lost";
  reason: string;
  note?: string;
  token: string;
  expiresAt: number;
}

/** How a node handles requests. `disconnects` closes the connection, like a proxy with an idle timeout. */
export type Behavior = "responds" | "hangs" | "disconnects" | "has no leader" | "serves HTML";

export class FakeCluster {
  readonly holds = new Map<string, Hold>();
  readonly nodes: FakeNode[] = [];
  readonly #watchers = new Set<() => void>();
  #lastToken = 0;
  #sweptAt = 0;
  #releasesResumed: Promise<void> | undefined;

  static async start(nodes: number, tls?: ServerOptions): Promise<FakeCluster> {
    const cluster = new FakeCluster();
    for (let number = 0; number < nodes; number += 1) cluster.nodes.push(await FakeNode.start(cluster, tls));
    return cluster;
  }

  get addresses(): string[] {
    return this.nodes.map(({ address }) => address);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async waitUntil(condition: () => boolean): Promise<void> {
    while (!condition()) await this.waitForChange(50);
  }

  holder(name: string): Hold | undefined {
    return [...this.holds.values()].find((hold) => hold.state === "held" && hold.locks.some((lock) => lock.name === name));
  }

  forceRelease(name: string, note: string): void {
    const hold = this.holder(name);
    if (hold) Object.assign(hold, { state: "lost", reason: "forced", note });
    this.#sweep();
  }

  /** Delays all releases until the returned function is called. */
  delayReleases(): () => void {
    let resume = () => {};
    this.#releasesResumed = new Promise((resolve) => {
      resume = resolve;
    });
    return resume;
  }

  async reply(path: string, request: HoldRequest, isDisconnected: () => boolean): Promise<object> {
    if (path === "/v1/release") {
      await this.#releasesResumed;
      return this.#release(request.id);
    }
    const hold = this.holds.get(request.id) ?? this.#register(request);
    hold.expiresAt = Date.now() + hold.ttl_ms;
    this.#sweep();
    if (hold.state === "waiting" && request.wait_ms === undefined) {
      this.holds.delete(request.id);
      return { state: "refused", reason: "held", name: hold.locks[0]?.name, holders: [], waiters: 0 };
    }
    // A long poll returns early only if the state differs from what the client last saw.
    const hasUpdate = hold.state === "lost" || (hold.state === "held" && request.token === undefined);
    const respondAt = hasUpdate ? 0 : Date.now() + Math.min(request.wait_ms ?? 0, hold.ttl_ms / 3);
    const { state } = hold;
    while (hold.state === state && Date.now() < respondAt && !isDisconnected()) await this.waitForChange(respondAt - Date.now());
    return this.#toResponse(hold);
  }

  /** Resolves after the next state change, or after `waitMs` (at most 50 ms). */
  waitForChange(waitMs: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        this.#watchers.delete(wake);
        // Sweeping once per waiting request would take quadratic time and starve the client, which runs in the same process.
        if (performance.now() - this.#sweptAt > SWEEP_INTERVAL_MS) this.#sweep();
        resolve();
      };
      const timer = setTimeout(wake, Math.min(waitMs, 50));
      this.#watchers.add(wake);
    });
  }

  #register(request: HoldRequest): Hold {
    const isRenewal = request.token !== undefined;
    const hold: Hold = { ...request, state: isRenewal ? "lost" : "waiting", reason: "unknown", token: "", expiresAt: 0 };
    this.holds.set(request.id, hold);
    return hold;
  }

  #release(id: string): object {
    const hold = this.holds.get(id);
    if (hold?.state === "lost" && hold.reason !== "released") return { released: false, reason: hold.reason };
    const ended = { state: "lost", reason: "released" } as const;
    this.holds.set(id, hold ? Object.assign(hold, ended) : { id, locks: [], ttl_ms: 0, token: "", expiresAt: 0, ...ended });
    this.#sweep();
    return { released: true };
  }

  #toResponse({ state, locks, token, ttl_ms, reason, note }: Hold): object {
    if (state === "waiting") return { state, ttl_ms, ahead: 1 };
    if (state === "lost") return { state, reason, note };
    return { state, ttl_ms, locks: locks.map(({ name }) => ({ name, mode: "exclusive", token })) };
  }

  /** Expires holds, then grants free locks in queue order. */
  #sweep(): void {
    const before = JSON.stringify([...this.holds.values()].map(({ state }) => state));
    for (const hold of this.holds.values()) {
      if (hold.state !== "lost" && Date.now() >= hold.expiresAt) Object.assign(hold, { state: "lost", reason: "expired" });
    }
    const unavailable = new Set<string>();
    const queue = [...this.holds.values()].sort((a, b) => Number(b.state === "held") - Number(a.state === "held"));
    for (const hold of queue.filter(({ state }) => state !== "lost")) {
      if (hold.state === "waiting" && !hold.locks.some(({ name }) => unavailable.has(name))) {
        this.#lastToken += 1;
        Object.assign(hold, { state: "held", token: String(this.#lastToken) });
      }
      for (const { name } of hold.locks) unavailable.add(name);
    }
    const after = JSON.stringify([...this.holds.values()].map(({ state }) => state));
    this.#sweptAt = performance.now();
    if (before !== after) for (const wake of [...this.#watchers]) wake();
  }
}

/**
 * Returns a port that stays reserved until the process exits. Clients keep retrying a stopped node, and must not reach another test's node
 * on the same port.
 */
async function reservedPort(): Promise<number> {
  const listener = createListener((accepted) => accepted.unref());
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const { port } = listener.address() as AddressInfo;
  connect(port, "127.0.0.1").unref();
  await once(listener, "connection");
  listener.close();
  return port;
}

class FakeNode {
  readonly #server: Server;
  behavior: Behavior = "responds";
  upgrade: "accepts" | "rejects" | "hangs" | "drops" | "has a wrong hash" = "accepts";
  isLeader = true;
  /** The access token that this node requires, if any. */
  token: string | undefined;
  /** The number of hold and release requests received over plain HTTP. */
  plainRequests = 0;
  /** The size of each WebSocket message received. */
  readonly messageBytes: number[] = [];
  readonly webSockets = new Set<Duplex>();
  #openConnections = 0;
  peakConnections = 0;
  /** The bodies of all hold and release requests received. */
  readonly requests: HoldRequest[] = [];

  private constructor(server: Server) {
    this.#server = server;
  }

  static async start(cluster: FakeCluster, tls: ServerOptions | undefined): Promise<FakeNode> {
    const node = new FakeNode(tls ? createTlsServer(tls) : createServer());
    node.#server.on("request", (request, response) => void node.#serve(cluster, request, response));
    node.#server.on("upgrade", (request, socket) => node.#upgrade(cluster, request, socket));
    node.#server.on("connection", (socket) => {
      node.#openConnections += 1;
      node.peakConnections = Math.max(node.peakConnections, node.#openConnections);
      socket.on("close", () => {
        node.#openConnections -= 1;
      });
    });
    await once(node.#server.listen(await reservedPort(), "127.0.0.1"), "listening");
    return node;
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Stops the node and closes all its connections. */
  async stop(): Promise<void> {
    if (!this.#server.listening) return;
    this.#server.close();
    this.#server.closeAllConnections();
    for (const socket of this.webSockets) socket.destroy();
    await once(this.#server, "close");
  }

  /** Replaces the required token, and closes all WebSockets with code 1008. */
  revoke(token: string): void {
    this.token = token;
    for (const socket of this.webSockets) socket.end(frame(0x88, Buffer.from([0x03, 0xf0])));
  }

  #isAuthorized({ headers }: IncomingMessage): boolean {
    const offered = [headers.authorization, ...(headers["sec-websocket-protocol"]?.split(", ") ?? [])];
    return this.token === undefined || offered.includes(`Bearer ${this.token}`) || offered.includes(`leasehold.bearer.${this.token}`);
  }

  #upgrade(cluster: FakeCluster, request: IncomingMessage, socket: Duplex): void {
    this.webSockets.add(socket);
    socket
      .on("error", () => {})
      .on("end", () => socket.destroy())
      .on("close", () => this.webSockets.delete(socket));
    const send = (responses: object[]) => socket.write(frame(0x81, JSON.stringify({ leader: this.isLeader, responses })));
    if (this.upgrade === "hangs") socket.resume();
    else if (this.upgrade === "drops") socket.destroy();
    else if (this.upgrade === "rejects" || !this.#isAuthorized(request))
      socket.end(`HTTP/1.1 ${this.#isAuthorized(request) ? 404 : 401} No\r\n\r\n`);
    else {
      if (this.upgrade === "has a wrong hash") request.headers["sec-websocket-key"] = "";
      accept(request, socket, (message) => {
        if (!socket.writable) return;
        this.messageBytes.push(Buffer.byteLength(message));
        for (const { n, call, body } of JSON.parse(message) as { n: number; call: string; body: HoldRequest }[]) {
          void this.#respond(cluster, `/v1/${call}`, body, socket).then((response) => {
            if (typeof response?.body === "string") socket.write(frame(0x81, response.body));
            else if (response) send([{ n, ...response }]);
          });
        }
      });
      send([]);
    }
  }

  async #serve(cluster: FakeCluster, request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.method === "GET") return servePage(request.url ?? "", response);
    const fields = JSON.parse(await text(request)) as HoldRequest & { lock?: string; name?: string };
    if (request.url === "/v1/lock") {
      const holder = cluster.holder(fields.name ?? "");
      return void response.end(JSON.stringify({ holders: holder ? [{ owner: holder.owner }] : [] }));
    }
    this.plainRequests += 1;
    if (!this.#isAuthorized(request)) return void response.writeHead(401).end('{"reason": "UNAUTHENTICATED"}');
    const body = fields.lock === undefined ? fields : { ...fields, locks: [{ name: fields.lock }] };
    const reply = await this.#respond(cluster, request.url ?? "", body, request.socket);
    if (reply) response.writeHead(reply.status).end(typeof reply.body === "string" ? reply.body : JSON.stringify(reply.body));
  }

  async #respond(
    cluster: FakeCluster,
    path: string,
    request: HoldRequest,
    socket: Duplex,
  ): Promise<{ status: number; body: unknown } | undefined> {
    this.requests.push(request);
    if (this.behavior === "hangs") return undefined;
    if (this.behavior === "disconnects") return void socket.destroy();
    if (this.behavior === "serves HTML") return { status: 200, body: "<html>Please log in</html>" };
    if (this.behavior === "has no leader") return { status: 503, body: { reason: "NO_LEADER", message: "no leader" } };
    if (!/^\/v1\/(hold|release)$/.test(path)) return { status: 404, body: "" };
    return { status: 200, body: await cluster.reply(path, request, () => socket.destroyed) };
  }
}

/** Serves the built client, and a page that exposes it as the global `locks`. */
function servePage(path: string, response: ServerResponse): void {
  const page = `<!doctype html><title>locks</title><link rel="icon" href="data:,"><script type="module">
    import { Locks } from "/index.js";
    Object.assign(globalThis, { Locks, locks: new Locks() });
  </script>`;
  if (path === "/") response.writeHead(200, { "content-type": "text/html" }).end(page);
  else response.writeHead(200, { "content-type": "text/javascript" }).end(readFileSync(new URL(`.${path}`, CLIENT_URL)));
}
