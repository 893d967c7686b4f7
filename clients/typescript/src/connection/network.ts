import type { Response } from "../selection/verdict.js";
import type { Failure } from "./failure.js";

export const SUBPROTOCOL = "leasehold.v1";

export type Call = "hold" | "await-loss" | "release" | "lock" | "locks" | "watch";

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

/** Why a WebSocket closed. `unauthorized` is status 401 or close code 1008, and `malformed` is a protocol violation of the peer. */
export type CloseCause = "unauthorized" | "malformed" | "closed";

export interface SocketListener {
  /** Called after the TCP and TLS handshakes, or right away if the runtime hides them. */
  connected(): void;
  message(text: string): void;
  /** May be called more than once. Only the first call reports the real cause. */
  closed(cause: CloseCause, failure?: Failure): void;
}

export interface Socket {
  send(text: string): void;
  keepProcessAlive(keepAlive: boolean): void;
  close(): void;
}

/** The network I/O of a JavaScript runtime. Methods never invoke their callbacks synchronously. */
export interface Network {
  /** Whether a WebSocket keeps the process alive regardless of {@link Socket.keepProcessAlive}. */
  readonly socketsBlockExit: boolean;
  /**
   * How many watches may use long polls, each of which occupies a connection. The others poll at intervals. With 0, holders open no loss
   * polls over plain HTTP either.
   */
  readonly optionalLongPollsMax: number;
  /** Resolves a host name to its IP addresses. Undefined if the runtime does not let the client choose an address. */
  readonly resolve?: (name: string) => Promise<readonly string[]>;
  /** Sends a plain HTTP request and returns a function that cancels it. */
  post(target: Target, request: PlainRequest, token: string | undefined, done: (result: Response | Failure) => void): () => void;
  /** Makes later plain HTTP requests use new connections. Undefined if the runtime manages the connections itself. */
  replaceConnections?(target: Target): void;
  open(target: Target, token: string | undefined, listener: SocketListener): Socket;
  /** Calls `flush` after the code that is already runnable, so that its requests are sent in one batch. */
  defer(flush: () => void): void;
  /** Returns the length of `text` in UTF-8 bytes. */
  byteLength(text: string): number;
}

export function headersFor(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token}` };
}
