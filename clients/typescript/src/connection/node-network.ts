import type { Agent, ClientRequest } from "node:http";
import type { RequestOptions } from "node:https";

import { parseFields } from "../common/fields.js";
import { IDLE_MS, LONG_POLLS_MAX } from "../selection/constants.js";
import { failureOfError } from "./failure.js";
import { type Call, headersFor, type Network, type PlainRequest, type Target } from "./network.js";
import { NodeSocket } from "./node-socket.js";

/** Maximum number of plain HTTP connections per address and pool. Long polls leave 50 of them to other requests. */
const CONNECTIONS_MAX = LONG_POLLS_MAX + 50;
const IDLE_CONNECTIONS_MAX = 16;

/** The scheduled flushes of all clients in this process. */
let pendingFlushes: (() => void)[] | undefined;

function flushAll(): void {
  for (const flush of pendingFlushes?.splice(0) ?? []) flush();
}

/** Creates a {@link Network} based on the Node.js modules, which unlike `fetch` accept a custom CA and an IP address to dial. */
export function createNodeNetwork(ca: string | undefined): Network {
  // Browser bundlers would try to resolve an `import` of these modules.
  const http = process.getBuiltinModule("node:http");
  const https = process.getBuiltinModule("node:https");
  const crypto = process.getBuiltinModule("node:crypto");
  const { lookup } = process.getBuiltinModule("node:dns/promises");
  const { setImmediate } = process.getBuiltinModule("node:timers");
  const limits = { keepAlive: true, timeout: IDLE_MS, maxSockets: CONNECTIONS_MAX, maxFreeSockets: IDLE_CONNECTIONS_MAX };
  const pools = new WeakMap<Target, { holds: Agent; reads: Agent }>();
  const poolsOf = (target: Target, { Agent }: typeof http | typeof https) => {
    const agents = pools.get(target) ?? { holds: new Agent(limits), reads: new Agent(limits) };
    pools.set(target, agents);
    return agents;
  };
  if (pendingFlushes === undefined) {
    pendingFlushes = [];
    // A write to an open socket is synchronous, so a release just before `process.exit()` is still sent.
    process.on("exit", flushAll);
  }

  const start = (target: Target, call: Call | "connect", headers: Record<string, string>, pool?: PlainRequest["pool"]): ClientRequest => {
    const { url, ip } = target;
    const { protocol, host, hostname, port, pathname } = new URL(`${url}/v1/${call}`);
    const isTls = protocol === "https:";
    const options: RequestOptions = {
      method: call === "connect" ? "GET" : "POST",
      host: ip ?? hostname.replace(/^\[|\]$/g, ""),
      port: port || (isTls ? 443 : 80),
      path: pathname,
      headers: { host, ...headers },
      agent: pool !== undefined && poolsOf(target, isTls ? https : http)[pool],
    };
    if (ca !== undefined) options.ca = ca;
    // SNI forbids a trailing dot.
    if (ip !== undefined) options.servername = hostname.replace(/\.$/, "");
    return isTls ? https.request(options) : http.request(options);
  };

  return {
    socketsBlockExit: false,
    optionalLongPollsMax: LONG_POLLS_MAX,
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
          response.on("error", (error) => done(failureOfError(error)));
          const { statusCode: status = 0, headers } = response;
          response.on("end", () => done({ status, body: parseFields(parts.join("")), retryAfter: headers["retry-after"] }));
        });
        // The peer may have just closed a pooled connection. That is not a node failure, so retry.
        request.on("error", (error) => (request.reusedSocket && !isCancelled ? attempt() : done(failureOfError(error))));
        request.end(body);
      };
      attempt();
      return () => {
        isCancelled = true;
        current.destroy();
      };
    },
    replaceConnections(target) {
      for (const agent of Object.values(pools.get(target) ?? {}) as Agent[]) {
        // Connections that are in use close after their responses.
        agent.maxFreeSockets = 0;
        for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
      }
      pools.delete(target);
    },
    open: (target, token, listener) =>
      new NodeSocket((headers) => start(target, "connect", { ...headers, ...headersFor(token) }), crypto, listener),
    defer(flush) {
      if (pendingFlushes?.push(flush) === 1) setImmediate(flushAll);
    },
    byteLength: (text) => Buffer.byteLength(text),
  };
}
