import { describe, headersFor, type Network, type Socket, type SocketListener, SUBPROTOCOL, type Target } from "./network.js";
import { IS_PAGE } from "./runtime.js";

/** In Deno and Bun, an open `WebSocket` keeps the process alive. */
const IS_PROCESS = !IS_PAGE && ("Deno" in globalThis || "Bun" in globalThis);
const POLICY_VIOLATION = 1008;

/** I/O through the globals `fetch` and `WebSocket`. */
export function webNetwork(): Network {
  const encoder = new TextEncoder();
  const always = { method: "POST", redirect: "error", credentials: "omit", cache: "no-store" } as const;
  return {
    idleMs: IS_PROCESS ? 250 : 15_000,
    post({ url }, call, body, token, done) {
      const cancel = new AbortController();
      const headers = { "content-type": "application/json", ...headersFor(token) };
      // With `keepalive`, a release is sent even if the page closes.
      void fetch(`${url}/v1/${call}`, { ...always, headers, body, signal: cancel.signal, keepalive: call === "release" })
        .then(async (response) => ({ status: response.status, text: await response.text() }))
        .then(done, (error) => done(describe(error)));
      return () => cancel.abort();
    },
    open,
    defer,
    byteLength: (text) => encoder.encode(text).length,
  };
}

/** Browsers delay the timers of a background tab, but not its microtasks. */
function defer(action: () => void): void {
  void Promise.resolve().then(action);
}

function open({ url }: Target, token: string | undefined, listener: SocketListener): Socket {
  let socket: WebSocket | undefined;
  try {
    const protocols = token ? [SUBPROTOCOL, `leasehold.bearer.${token}`] : [SUBPROTOCOL];
    socket = new WebSocket(`${url.replace(/^http/, "ws")}/v1/connect`, protocols);
    socket.onmessage = ({ data }) => listener.message(String(data));
    // This API hides the status of a failed upgrade. The plain request that follows reports it.
    socket.onerror = () => listener.closed("closed", "connection failed");
    socket.onclose = ({ code }) => listener.closed(code === POLICY_VIOLATION ? "unauthorized" : "closed", `connection closed (${code})`);
  } catch {
    // The runtime has no WebSocket, or forbids this one. Its error may quote the token.
    defer(() => listener.closed("rejected", "cannot open a WebSocket"));
  }
  return {
    get isConnecting() {
      return IS_PROCESS && socket?.readyState === 0;
    },
    send: (text) => socket?.send(text),
    keepProcessAlive() {},
    close: () => socket?.close(),
  };
}
