import type { RawResponse } from "./reply.js";

export const SUBPROTOCOL = "leasehold.v1";

export type Call = "hold" | "release" | "lock" | "locks" | "watch";

export interface PlainRequest {
  readonly call: Call;
  readonly body: string;
  /** The connection pool, if any. Reads have their own, so that they cannot starve renewals and releases. */
  readonly pool: "holds" | "reads" | undefined;
}

/** A configured URL, and the IP address to dial if the client resolves host names itself. */
export interface Target {
  readonly url: string;
  readonly ip: string | undefined;
}

/**
 * Why a WebSocket closed.
 *
 * - `unreachable`: the TCP connect or the TLS handshake failed.
 * - `rejected`: the upgrade was not accepted.
 * - `unauthorized`: status 401 or close code 1008.
 * - `malformed`: the peer violated the protocol.
 * - `closed`: any other cause.
 */
export type CloseCause = "unreachable" | "rejected" | "unauthorized" | "malformed" | "closed";

export interface SocketListener {
  message(text: string): void;
  /** May be called more than once. Only the first call reports the real cause. */
  closed(cause: CloseCause, detail: string): void;
}

export interface Socket {
  /** Whether a connection attempt is pending, which keeps the process alive regardless of {@link keepProcessAlive}. */
  readonly isConnecting: boolean;
  send(text: string): void;
  keepProcessAlive(keepAlive: boolean): void;
  close(): void;
}

/** The network I/O of a JavaScript runtime. Methods never invoke their callbacks synchronously. */
export interface Network {
  /** How long a WebSocket stays open without requests. */
  readonly idleMs: number;
  /** How many watches may use long polls, each of which occupies a connection. The others poll at intervals. */
  readonly watchLongPollsMax: number;
  /** Resolves a host name to its IP addresses. Undefined if the runtime does not let the client choose an address. */
  readonly resolve?: (name: string) => Promise<readonly string[]>;
  /** Sends a plain HTTP request and returns a function that cancels it. `done` receives the response or a failure message. */
  post(target: Target, request: PlainRequest, token: string | undefined, done: (result: RawResponse | string) => void): () => void;
  open(target: Target, token: string | undefined, listener: SocketListener): Socket;
  /** Calls `flush` after the code that is already runnable, so that its requests are sent in one batch. */
  defer(flush: () => void): void;
  /** Returns the length of `text` in UTF-8 bytes. */
  byteLength(text: string): number;
}

export function headersFor(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token}` };
}

/** Describes a network error. Prefers the cause, because `fetch` uses the same message for all failures. */
export function describeError(error: unknown): string {
  const { cause, code, message } = error as { cause?: { code?: string; message?: string }; code?: string; message?: string };
  if (code === "EPROTO") return "TLS handshake failed; if this node does not use TLS, use an http:// address";
  return cause?.message || cause?.code || message || String(error);
}
