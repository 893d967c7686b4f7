import { parseFields } from "../common/fields.js";
import { IS_PAGE } from "../common/runtime.js";
import { LONG_POLLS_MAX } from "../selection/constants.js";
import { failureOfError } from "./failure.js";
import { headersFor, type Network, type Socket, type SocketListener, SUBPROTOCOL, type Target } from "./network.js";

const IS_DENO_OR_BUN = "Deno" in globalThis || "Bun" in globalThis;
const POLICY_VIOLATION = 1008;

/** Creates a {@link Network} based on the global `fetch` and `WebSocket`. */
export function createWebNetwork(): Network {
  const encoder = new TextEncoder();
  const commonOptions = { method: "POST", redirect: "error", credentials: "omit", cache: "no-store" } as const;
  return {
    socketsBlockExit: IS_DENO_OR_BUN && !IS_PAGE,
    // A browser allows six connections per host across all tabs, so even one long poll per tab could block a release.
    optionalLongPollsMax: IS_DENO_OR_BUN ? LONG_POLLS_MAX : 0,
    post({ url }, { call, body }, token, done) {
      const cancel = new AbortController();
      const headers = { "content-type": "application/json", ...headersFor(token) };
      // With `keepalive`, a release is sent even if the page closes.
      void fetch(`${url}/v1/${call}`, { ...commonOptions, headers, body, signal: cancel.signal, keepalive: call === "release" })
        .then(async (response) => ({
          status: response.status,
          body: parseFields(await response.text()),
          retryAfter: response.headers.get("retry-after"),
        }))
        .then(done, (error) => done(failureOfError(error)));
      return () => cancel.abort();
    },
    open,
    defer,
    byteLength: (text) => encoder.encode(text).length,
  };
}

/** Browsers delay the timers of a background tab, but not its microtasks. */
export function defer(action: () => void): void {
  void Promise.resolve().then(action);
}

function open({ url }: Target, token: string | undefined, listener: SocketListener): Socket {
  let socket: WebSocket | undefined;
  defer(() => listener.connected());
  try {
    const protocols = token ? [SUBPROTOCOL, `leasehold.bearer.${token}`] : [SUBPROTOCOL];
    socket = new WebSocket(`${url.replace(/^http/, "ws")}/v1/connect`, protocols);
    socket.onmessage = ({ data }) => listener.message(String(data));
    // This API hides the status of a failed upgrade. The plain request that follows reports it.
    socket.onerror = () => listener.closed("closed");
    socket.onclose = ({ code }) => listener.closed(code === POLICY_VIOLATION ? "unauthorized" : "closed");
  } catch {
    // The runtime lacks WebSocket support or blocks this connection. The error is discarded because it may contain the token.
    defer(() => listener.closed("closed"));
  }
  return {
    send: (text) => socket?.send(text),
    keepProcessAlive() {},
    close: () => socket?.close(),
  };
}
