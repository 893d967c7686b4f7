import { ChurnMap } from "./churn-map.js";
import type { CloseCause, Network, Socket, SocketListener, Target } from "./network.js";
import { asFields, parseFields, type RawResponse } from "./reply.js";
import type { Request } from "./request.js";
import { clearTimeout, monotonic, setBackgroundTimeout, type Timer } from "./runtime.js";

/** Size limit for a batch of requests. A single request above this size is sent over plain HTTP. */
export const MESSAGE_BYTES_MAX = 64 * 1024;
/** Timeouts for the TCP connect and for the whole handshake. They apply only while no request is waiting for the connection. */
const [CONNECT_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS] = [1_000, 5_000];
/** Timeout for the TCP connect if the host has an alternative address, as in Happy Eyeballs. */
const SHORT_CONNECT_TIMEOUT_MS = 250;

export interface ConnectionListener {
  /** Called when the node's first message arrives. */
  opened(connection: Connection): void;
  /** Called after the first message, and whenever {@link Connection.isLeader} changes. */
  reportedRole(connection: Connection): void;
  responded(connection: Connection, request: Request, response: RawResponse): void;
  /** Called once, with the requests that got no response. */
  closed(connection: Connection, cause: CloseCause, detail: string, requests: readonly Request[]): void;
}

/** A WebSocket connection to a node. Batches requests and matches responses to them. */
export class Connection implements SocketListener {
  /** The access token sent in the handshake. */
  readonly token: string | undefined;
  /** The number of messages received. */
  receivedCount = 0;
  isLeader = false;
  /** Whether the connection accepts no new requests and closes once the pending ones complete. */
  isRetired = false;
  readonly #network: Network;
  readonly #listener: ConnectionListener;
  readonly #socket: Socket;
  #requests = new ChurnMap<number, Request>();
  #unsent: Request[] = [];
  #lastRequestNumber = 0;
  #idleSince = monotonic();
  #timer: Timer;
  #isClosed = false;

  constructor(network: Network, target: Target, token: string | undefined, hasAlternative: boolean, listener: ConnectionListener) {
    this.token = token;
    this.#network = network;
    this.#listener = listener;
    this.#socket = network.open(target, token, this);
    this.#timer = setBackgroundTimeout(() => {
      if (hasAlternative && this.#socket.isConnecting) this.closed("unreachable", "connection timed out");
      else this.#closeIfIdle();
    }, SHORT_CONNECT_TIMEOUT_MS);
  }

  /** Whether the node's first message has arrived. Remains true after the connection closes. */
  get hasOpened(): boolean {
    return this.receivedCount > 0;
  }

  get isIdle(): boolean {
    return this.#requests.size === 0;
  }

  add(request: Request): void {
    this.#lastRequestNumber += 1;
    request.n = this.#lastRequestNumber;
    request.connection = this;
    request.receivedCountAtSend = this.receivedCount;
    if (this.isIdle) this.#socket.keepProcessAlive(true);
    this.#requests.set(request.n, request);
    if (this.#unsent.push(request) === 1 && this.hasOpened) this.#network.defer(this.#flush);
  }

  remove(request: Request): void {
    if (!this.#requests.delete(request.n) || !this.isIdle) return;
    this.#socket.keepProcessAlive(false);
    this.#idleSince = monotonic();
    if (this.isRetired) this.closed("closed", "connection replaced");
  }

  retire(): void {
    this.isRetired = true;
    if (this.isIdle) this.closed("closed", "connection replaced");
  }

  message(text: string): void {
    if (this.#isClosed) return;
    const { leader, responses } = parseFields(text);
    if (!Array.isArray(responses)) {
      this.closed("malformed", "not a Leasehold response: invalid WebSocket message");
      return;
    }
    const hasRoleChanged = !this.hasOpened || this.isLeader !== (leader === true);
    this.isLeader = leader === true;
    this.receivedCount += 1;
    if (this.receivedCount === 1) {
      this.#listener.opened(this);
      this.#flush();
    }
    if (hasRoleChanged) this.#listener.reportedRole(this);
    for (const response of responses) {
      const { n, status, body } = asFields(response);
      const request = this.#requests.get(n as number);
      if (request === undefined) continue;
      this.remove(request);
      this.#listener.responded(this, request, { status: Number(status), body });
    }
  }

  closed(cause: CloseCause, detail: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#socket.close();
    const requests = [...this.#requests.values()];
    this.#requests = new ChurnMap();
    this.#unsent = [];
    this.#listener.closed(this, cause, detail, requests);
  }

  readonly #flush = (): void => {
    const requests = this.#unsent;
    this.#unsent = [];
    let [text, bytes] = ["", 0];
    for (const { isOpen, n, call, body } of requests) {
      if (!isOpen) continue;
      const entry = `{"n":${n},"call":"${call}","body":${body}}`;
      const entryBytes = this.#network.byteLength(entry) + 1;
      if (bytes > 0 && bytes + entryBytes >= MESSAGE_BYTES_MAX) {
        this.#socket.send(`${text}]`);
        bytes = 0;
      }
      text = bytes === 0 ? `[${entry}` : `${text},${entry}`;
      bytes += entryBytes;
    }
    if (bytes > 0) this.#socket.send(`${text}]`);
  };

  #closeIfIdle(): void {
    const limitMs = this.hasOpened ? this.#network.idleMs : this.#socket.isConnecting ? CONNECT_TIMEOUT_MS : HANDSHAKE_TIMEOUT_MS;
    const leftMs = this.isIdle ? this.#idleSince + limitMs - monotonic() : limitMs;
    if (leftMs <= 0) this.closed("closed", "connection idle");
    else
      this.#timer = setBackgroundTimeout(() => this.#closeIfIdle(), Math.min(Math.ceil(leftMs), this.#network.idleMs, CONNECT_TIMEOUT_MS));
  }
}
