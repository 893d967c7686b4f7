import type { RawResponse } from "./reply.js";

export const SUBPROTOCOL = "leasehold.v1";

export type Call = "hold" | "release" | "lock";

/** A configured URL, and the IP address to dial if the client resolves host names itself. */
export interface Target {
  readonly url: string;
  readonly ip: string | undefined;
}

/**
 * Why a WebSocket ended. `unreachable`: TCP or TLS failed. `rejected`: the upgrade got another response than 101.
 * `unauthorized`: status 401 or close code 1008. `malformed`: the peer violated the protocol.
 */
export type CloseCause = "unreachable" | "rejected" | "unauthorized" | "malformed" | "closed";

export interface SocketListener {
  message(text: string): void;
  /** May be called more than once. The first call has the cause. */
  closed(cause: CloseCause, detail: string): void;
}

export interface Socket {
  /** Whether a connection attempt is pending, which keeps the process alive regardless of {@link keepProcessAlive}. */
  readonly isConnecting: boolean;
  send(text: string): void;
  keepProcessAlive(keepAlive: boolean): void;
  close(): void;
}

/** The I/O of a runtime. No method calls a callback before it has returned. */
export interface Network {
  /** How long a WebSocket stays open without requests. */
  readonly idleMs: number;
  /** Returns the IP addresses of a host name. Absent if the runtime does not let the client choose one. */
  readonly resolve?: (name: string) => Promise<readonly string[]>;
  /** Sends a plain request. `done` receives the response or the reason for a failure. Returns a function that cancels it. */
  post(target: Target, call: Call, body: string, token: string | undefined, done: (result: RawResponse | string) => void): () => void;
  open(target: Target, token: string | undefined, listener: SocketListener): Socket;
  /** Calls `flush` once the code that is ready to run has made its requests. */
  defer(flush: () => void): void;
  /** The length in UTF-8. */
  byteLength(text: string): number;
}

export function headersFor(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token}` };
}

/** `fetch` has one message for all failures, so its cause is preferred. */
export function describeError(error: unknown): string {
  const { cause, code, message } = error as { cause?: { code?: string; message?: string }; code?: string; message?: string };
  if (code === "EPROTO") return "TLS handshake failed; if this node does not use TLS, use an http:// address";
  return cause?.message || cause?.code || message || String(error);
}
