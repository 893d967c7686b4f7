import type { ClientRequest } from "node:http";
import type { RequestOptions } from "node:https";

import { importBuiltin } from "./builtin.js";
import { type Call, describeError, headersFor, type Network, type PlainRequest, type Target } from "./network.js";
import { NodeSocket } from "./node-socket.js";

/** Idle timeout for connections. Firewalls drop idle connections silently, and this is below their common timeouts. */
const IDLE_MS = 15_000;
/** Maximum number of plain HTTP connections per address and pool. At most 100 carry long polls; other requests share the rest. */
const CONNECTIONS_MAX = 150;
const IDLE_CONNECTIONS_MAX = 16;

/** The scheduled flushes of all clients in this process. */
let pendingFlushes: (() => void)[] | undefined;

function flushAll(): void {
  for (const flush of pendingFlushes?.splice(0) ?? []) flush();
}

/** Creates a {@link Network} based on the Node.js modules, which unlike `fetch` accept a custom CA and an IP address to dial. */
export async function createNodeNetwork(ca: string | undefined): Promise<Network> {
  const modules = [
    importBuiltin("http"),
    importBuiltin("https"),
    importBuiltin("dns"),
    importBuiltin("crypto"),
    importBuiltin("timers"),
  ] as const;
  const [http, https, { lookup }, crypto, { setImmediate }] = await Promise.all(modules);
  const limits = { keepAlive: true, timeout: IDLE_MS, maxSockets: CONNECTIONS_MAX, maxFreeSockets: IDLE_CONNECTIONS_MAX };
  const createPool = () => ({ http: new http.Agent(limits), https: new https.Agent(limits) });
  const pools = { holds: createPool(), reads: createPool() };
  if (pendingFlushes === undefined) {
    pendingFlushes = [];
    // A write to an open socket is synchronous, so a release just before `process.exit()` is still sent.
    process.on("exit", flushAll);
  }

  const start = (
    { url, ip }: Target,
    call: Call | "connect",
    headers: Record<string, string>,
    pool?: PlainRequest["pool"],
  ): ClientRequest => {
    const { protocol, host, hostname, port, pathname } = new URL(`${url}/v1/${call}`);
    const isTls = protocol === "https:";
    const options: RequestOptions = {
      method: call === "connect" ? "GET" : "POST",
      host: ip ?? hostname.replace(/^\[|\]$/g, ""),
      port: port || (isTls ? 443 : 80),
      path: pathname,
      headers: { host, ...headers },
      agent: pool !== undefined && pools[pool][isTls ? "https" : "http"],
    };
    if (ca !== undefined) options.ca = ca;
    // SNI forbids a trailing dot.
    if (ip !== undefined) options.servername = hostname.replace(/\.$/, "");
    return isTls ? https.request(options) : http.request(options);
  };

  return {
    idleMs: IDLE_MS,
    watchLongPollsMax: 100,
    resolve: async (name) => (await lookup(name, { all: true })).map(({ address }) => address),
    post(target, { call, body, pool }, token, done) {
      let current: ClientRequest;
      let isCancelled = false;
      const attempt = () => {
        const request = start(target, call, { "content-type": "application/json", ...headersFor(token) }, pool);
        current = request;
        request.on("response", (response) => {
          const parts: string[] = [];
          response.setEncoding("utf8").on("data", (part: string) => parts.push(part));
          response.on("error", (error) => done(describeError(error)));
          response.on("end", () => done({ status: response.statusCode ?? 0, text: parts.join("") }));
        });
        // The peer may have just closed a pooled connection. That is not a node failure, so retry.
        request.on("error", (error) => (request.reusedSocket && !isCancelled ? attempt() : done(describeError(error))));
        request.end(body);
      };
      attempt();
      return () => {
        isCancelled = true;
        current.destroy();
      };
    },
    open: (target, token, listener) =>
      new NodeSocket((headers) => start(target, "connect", { ...headers, ...headersFor(token) }), crypto, listener),
    defer(flush) {
      if (pendingFlushes?.push(flush) === 1) setImmediate(flushAll);
    },
    byteLength: (text) => Buffer.byteLength(text),
  };
}
