import { ChurnMap } from "../common/churn-map.js";
import { type Clock, NEVER } from "../common/clock.js";
import { asFields, parseFields } from "../common/fields.js";
import { clearTimeout, monotonic, setBackgroundTimeout, type Timer } from "../common/runtime.js";
import { BATCH_BYTES_MAX, CONNECT_TIMEOUT_MS, IDLE_MS, UPGRADE_FALLBACK_MS, UPGRADE_RETRY_MS } from "../selection/constants.js";
import { Liveness } from "../selection/liveness.js";
import type { Response } from "../selection/verdict.js";
import { BAD_RESPONSE, type Failure, failureOfResponse, NO_CONNECTION, NO_RESPONSE } from "./failure.js";
import type { CloseCause, Network, Socket, SocketListener, Target } from "./network.js";
import type { Request } from "./request.js";

/** The idle timeout of a WebSocket that keeps the process alive. It outlasts the pause between a grant and its loss poll. */
const BLOCKING_IDLE_MS = 300;
/** How long a connection attempt runs alone before the other addresses of its name are tried, as in Happy Eyeballs (RFC 8305). */
const ATTEMPT_DELAY_MS = 250;
/** The numbers of other requests start at 1. */
const PING_NUMBER = 0;
const PING = `[{"n":${PING_NUMBER},"call":"ping"}]`;
const SERVICE_UNAVAILABLE = 503;

const CLOSED: Failure = { message: "connection closed", severity: NO_CONNECTION };
const CONNECT_TIMED_OUT: Failure = { message: "connection timed out", severity: NO_RESPONSE };
const SILENT: Failure = { message: "the node stopped responding", severity: NO_RESPONSE };
const MALFORMED: Failure = { message: "invalid WebSocket message, not from a Leasehold node", severity: BAD_RESPONSE };

export interface ConnectionListener {
  /** Called when the node's first message arrives. */
  opened(): void;
  /** Called if requests are waiting for a slow TCP or TLS handshake. The handshake continues. */
  dialingIsSlow(): void;
  /** Called if the upgrade is slow, with the requests that were waiting for it. The upgrade continues. */
  stalled(requests: readonly Request[]): void;
  /** Called after each message, unless the connection is retired. `hasRelease` is whether the message responds to a release. */
  reportedRole(connection: Connection, isLeader: boolean, hasRelease: boolean, now: number): void;
  responded(connection: Connection, request: Request, response: Response, now: number): void;
  /** Called when a ping gets no response, or the node cannot serve requests. The connection then fails its requests and reads. */
  pingFailed(isSilent: boolean, pingedAt: number, now: number): void;
  /** Called when the peer or the network ends the connection, with the requests that got no response. */
  closed(connection: Connection, cause: CloseCause, failure: Failure, requests: readonly Request[]): void;
}

/** A WebSocket connection to a node. Batches requests, matches responses to them, and checks the node's liveness. */
export class Connection implements SocketListener {
  /** The access token sent in the handshake. */
  readonly token: string | undefined;
  readonly startedAt: number;
  /** The last phase that the connection has reached. It is `open` from the node's first message on. */
  phase: "dialing" | "upgrading" | "open" = "dialing";
  /** Whether the connection accepts no new requests. It closes once it is idle, or has already closed. */
  isRetired = false;
  hasResponded = false;
  /** False while the connection has only served a search for the leader. */
  wasUsed = false;
  readonly #network: Network;
  readonly #clock: Clock;
  readonly #listener: ConnectionListener;
  readonly #socket: Socket;
  readonly #reads = new Set<(failure: Failure) => void>();
  #requests = new ChurnMap<number, Request>();
  #unsent: Request[] = [];
  #lastRequestNumber = PING_NUMBER;
  #idleSince = 0;
  #liveness: Liveness | undefined;
  #pingedAt = 0;
  #phaseTimer: Timer | undefined;
  #checkTimer: Timer | undefined;
  #isSlow = false;
  #isClosed = false;

  constructor(network: Network, clock: Clock, target: Target, token: string | undefined, listener: ConnectionListener) {
    this.token = token;
    this.startedAt = clock.now();
    this.#network = network;
    this.#clock = clock;
    this.#listener = listener;
    this.#socket = network.open(target, token, this);
    this.#setPhaseTimer(ATTEMPT_DELAY_MS, () => {
      this.#setPhaseTimer(CONNECT_TIMEOUT_MS - ATTEMPT_DELAY_MS, () => this.closed("closed", CONNECT_TIMED_OUT));
      this.#isSlow = true;
      if (this.wasUsed) listener.dialingIsSlow();
    });
  }

  /** Fails a slow TCP or TLS handshake, because another address has connected first. An unused one may lead to a distant leader. */
  abandonSlowDial(): void {
    if (this.#isSlow && this.wasUsed && this.phase === "dialing") this.closed("closed", CONNECT_TIMED_OUT);
  }

  add(request: Request): void {
    this.#lastRequestNumber += 1;
    request.n = this.#lastRequestNumber;
    request.connection = this;
    if (this.#requests.size === 0) this.#socket.keepProcessAlive(true);
    this.#requests.set(request.n, request);
    if (this.#unsent.push(request) === 1 && this.phase === "open") this.#network.defer(this.#flush);
    this.wasUsed = true;
    if (!request.spec.isQuiet) this.#startChecks(request.spec.sentAt);
  }

  remove(request: Request): void {
    if (this.#requests.delete(request.n)) this.#checkIdle();
  }

  /** Checks the node's liveness on behalf of a read, until the returned function is called. */
  guardRead(onFailure: (failure: Failure) => void, now: number): () => void {
    this.#reads.add(onFailure);
    this.wasUsed = true;
    this.#startChecks(now);
    return () => {
      this.#reads.delete(onFailure);
      this.#checkIdle();
    };
  }

  retire(): void {
    this.isRetired = true;
    this.#checkIdle();
  }

  connected(): void {
    if (this.#isClosed) return;
    this.phase = "upgrading";
    this.#setPhaseTimer(UPGRADE_FALLBACK_MS, () => {
      const timeoutMs = this.#network.socketsBlockExit ? CONNECT_TIMEOUT_MS : UPGRADE_RETRY_MS;
      this.#setPhaseTimer(timeoutMs - UPGRADE_FALLBACK_MS, () => this.closed("closed", CONNECT_TIMED_OUT));
      this.#listener.stalled(this.#takeRequests());
      this.#checkIdle();
    });
  }

  message(text: string): void {
    if (this.#isClosed) return;
    const { leader, responses } = parseFields(text);
    if (!Array.isArray(responses)) {
      this.closed("malformed");
      return;
    }
    const now = this.#clock.now();
    const liveness = this.#liveness ?? this.#open(now);
    let roundTripMs = NEVER;
    let hasRelease = false;
    for (const entry of responses) {
      const { n, status, body } = asFields(entry);
      const response = { status: Number(status), body: asFields(body) };
      const request = this.#requests.get(n as number);
      this.hasResponded = true;
      if (request !== undefined) {
        roundTripMs = Math.min(roundTripMs, now - request.spec.sentAt);
        hasRelease ||= request.spec.call === "release";
        this.remove(request);
        this.#listener.responded(this, request, response, now);
      } else if (n === PING_NUMBER) {
        roundTripMs = Math.min(roundTripMs, now - this.#pingedAt);
        if (status === SERVICE_UNAVAILABLE) this.#failPing(failureOfResponse(response), now);
      }
    }
    liveness.onMessage(now, roundTripMs);
    if (!this.isRetired) this.#listener.reportedRole(this, leader === true, hasRelease, now);
  }

  closed(cause: CloseCause, failure = cause === "malformed" ? MALFORMED : CLOSED): void {
    if (this.#isClosed) return;
    this.#close();
    this.#listener.closed(this, cause, failure, this.#takeRequests());
  }

  get #isBusy(): boolean {
    return this.#requests.size > 0 || this.#reads.size > 0;
  }

  get #needsChecks(): boolean {
    for (const { spec } of this.#requests.values()) if (!spec.isQuiet) return true;
    return this.#reads.size > 0;
  }

  #open(now: number): Liveness {
    this.phase = "open";
    this.#liveness = new Liveness(now - this.startedAt);
    this.#idleSince = monotonic();
    this.#closeAfterIdleTimeout();
    this.#listener.opened();
    this.#flush();
    if (this.#needsChecks) this.#startChecks(now);
    return this.#liveness;
  }

  readonly #flush = (): void => {
    const requests = this.#unsent;
    this.#unsent = [];
    let [text, bytes] = ["", 0];
    for (const { isOpen, n, spec } of requests) {
      if (!isOpen) continue;
      const entry = `{"n":${n},"call":"${spec.call}","body":${spec.body}}`;
      const entryBytes = this.#network.byteLength(entry) + 1;
      if (bytes > 0 && bytes + entryBytes >= BATCH_BYTES_MAX) {
        this.#socket.send(`${text}]`);
        bytes = 0;
      }
      text = bytes === 0 ? `[${entry}` : `${text},${entry}`;
      bytes += entryBytes;
    }
    if (bytes > 0) this.#socket.send(`${text}]`);
  };

  #startChecks(now: number): void {
    if (this.#liveness?.onBusy(now)) this.#scheduleCheck(this.#liveness, now);
  }

  /** Messages only postpone the check. The timer then fires early and is set again, so a busy connection needs no timer per request. */
  #scheduleCheck(liveness: Liveness, now: number): void {
    if (liveness.dueAt !== NEVER) this.#checkTimer = setBackgroundTimeout(() => this.#check(liveness), Math.ceil(liveness.dueAt - now));
  }

  #check(liveness: Liveness): void {
    const now = this.#clock.now();
    const action = liveness.check(now, this.#needsChecks);
    this.#scheduleCheck(liveness, now);
    if (action === "dead") this.#failPing(SILENT, now);
    if (action !== "ping") return;
    this.#pingedAt = now;
    this.#socket.send(PING);
  }

  #failPing(failure: Failure, now: number): void {
    const requests = this.#takeRequests();
    this.#close();
    this.#listener.pingFailed(failure === SILENT, this.#pingedAt, now);
    for (const request of requests) request.fail(failure);
    for (const onFailure of [...this.#reads]) onFailure(failure);
  }

  #takeRequests(): Request[] {
    const requests = [...this.#requests.values()];
    this.#requests = new ChurnMap();
    this.#unsent = [];
    for (const request of requests) request.connection = undefined;
    return requests;
  }

  /** Must be called whenever requests or reads are removed. */
  #checkIdle(): void {
    if (this.#requests.size > 0 || this.#isClosed) return;
    this.#socket.keepProcessAlive(false);
    this.#idleSince = monotonic();
    if (this.isRetired && !this.#isBusy) this.#close();
  }

  #closeAfterIdleTimeout(): void {
    const idleMs = this.#network.socketsBlockExit ? BLOCKING_IDLE_MS : IDLE_MS;
    const leftMs = this.#isBusy ? idleMs : this.#idleSince + idleMs - monotonic();
    if (leftMs > 0) this.#setPhaseTimer(Math.ceil(leftMs), () => this.#closeAfterIdleTimeout());
    else this.#close();
  }

  #setPhaseTimer(ms: number, action: () => void): void {
    clearTimeout(this.#phaseTimer);
    this.#phaseTimer = setBackgroundTimeout(action, ms);
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.isRetired = true;
    clearTimeout(this.#phaseTimer);
    clearTimeout(this.#checkTimer);
    this.#socket.close();
  }
}
