import type { Clock } from "../common/clock.js";
import { BATCH_BYTES_MAX, RECONNECT_INTERVAL_MS, UPGRADE_RETRY_MS } from "../selection/constants.js";
import type { Response } from "../selection/verdict.js";
import type { AccessToken } from "./access-token.js";
import { Connection, type ConnectionListener } from "./connection.js";
import type { Failure } from "./failure.js";
import type { CloseCause, Network, Target } from "./network.js";
import type { Destination, Request } from "./request.js";

const UNAUTHORIZED = 401;
/**
 * Matches a lone surrogate as `JSON.stringify` escapes it. The node treats such a message as malformed and closes the WebSocket, which all
 * holds share.
 */
export const LONE_SURROGATE = /\\ud[89a-f][0-9a-f]{2}/;

/** What the addresses of a client share, and the events that they report. */
export interface AddressContext {
  readonly network: Network;
  readonly token: AccessToken;
  readonly clock: Clock;
  /** Called with the response to a request other than a read, before its sender receives it. */
  responded(address: Address, request: Request, response: Response, now: number): void;
  failed(address: Address, since: number, now: number): void;
  timedOut(address: Address, since: number, now: number): void;
  reportedRole(address: Address, connection: Connection, isLeader: boolean, hasRelease: boolean, now: number): void;
  /** Returns the other IP addresses of the same host name. */
  siblingsOf(address: Address): Address[];
  /** Takes back a request that has not been sent yet. */
  reroute(address: Address, request: Request): void;
}

/** One IP address of a node. Holds and releases use its WebSocket, or plain HTTP if the upgrade fails. */
export class Address implements ConnectionListener, Destination {
  readonly target: Target;
  /** Whether requests use plain HTTP, because the last upgrade has failed or is slow. */
  isPlain = false;
  readonly #context: AddressContext;
  #lastConnection: Connection | undefined;
  /** While {@link isPlain} is set, no upgrade is attempted before this time. */
  #nextUpgradeAt = 0;

  constructor(target: Target, context: AddressContext) {
    this.target = target;
    this.#context = context;
  }

  get isConnected(): boolean {
    return this.#connection?.phase === "open";
  }

  send(request: Request): void {
    const { body, sentAt } = request.spec;
    // A UTF-16 code unit encodes to at most three bytes of UTF-8.
    const isLarge = body.length * 3 > BATCH_BYTES_MAX && this.#context.network.byteLength(body) > BATCH_BYTES_MAX;
    const connection = request.isRead || isLarge || LONE_SURROGATE.test(body) ? undefined : this.connect(sentAt);
    if (connection !== undefined && !this.isPlain) connection.add(request);
    else this.post(request);
  }

  post(request: Request): void {
    const { network, token, clock } = this.#context;
    const { call, body, sentAt } = request.spec;
    const sentToken = token.value;
    request.abort = network.post(this.target, { call, body, pool: request.pool }, sentToken, (result) => {
      if (!request.isOpen) return;
      const now = clock.now();
      if (!("status" in result)) {
        if (!request.isLossPoll) {
          // The upgrade may have failed for the same reason, so it is retried soon.
          this.#nextUpgradeAt = Math.min(this.#nextUpgradeAt, now + RECONNECT_INTERVAL_MS);
          this.#context.failed(this, sentAt, now);
        }
        request.fail(result);
      } else if (result.status === UNAUTHORIZED && token.reloadAfterRejection(sentToken)) {
        this.#nextUpgradeAt = 0;
        this.post(request);
      } else {
        if (!request.isRead) this.#context.responded(this, request, result, now);
        request.respond(result);
      }
    });
  }

  /** Returns the WebSocket, and opens one if necessary. Returns undefined if an upgrade has failed recently. */
  connect(now: number): Connection | undefined {
    if (this.#connection === undefined && !(this.isPlain && now < this.#nextUpgradeAt)) {
      const { network, clock, token } = this.#context;
      this.#lastConnection = new Connection(network, clock, this.target, token.value, this);
      this.#nextUpgradeAt = now + UPGRADE_RETRY_MS;
    }
    return this.#connection;
  }

  /** Stops using the WebSocket, which closes once its pending requests complete. */
  retire(): void {
    this.#connection?.retire();
  }

  replaceConnections(keepsHandshake = false): void {
    // A slow upgrade is kept: it carries no requests while the address uses plain HTTP, and it may still succeed.
    const phase = this.#connection?.phase;
    if (!(this.isPlain && phase === "upgrading") && !(keepsHandshake && phase !== "open")) this.retire();
    this.#context.network.replaceConnections?.(this.target);
  }

  reportOverdue({ connection, spec }: Request, now: number): void {
    // With a short TTL, a request times out before the upgrade counts as slow.
    if (connection === this.#connection && this.#connection?.phase === "upgrading") this.isPlain = true;
    this.#context.timedOut(this, spec.sentAt + spec.waitMs, now);
  }

  opened(): void {
    this.isPlain = false;
    for (const sibling of this.#context.siblingsOf(this)) sibling.#lastConnection?.abandonSlowDial();
  }

  dialingIsSlow(): void {
    for (const sibling of this.#context.siblingsOf(this)) {
      if (sibling.isConnected) sibling.retire();
      sibling.connect(this.#context.clock.now());
    }
  }

  stalled(requests: readonly Request[]): void {
    if (!this.isConnected) this.isPlain = true;
    for (const request of requests) this.#context.reroute(this, request);
  }

  reportedRole(connection: Connection, isLeader: boolean, hasRelease: boolean, now: number): void {
    this.#context.reportedRole(this, connection, isLeader, hasRelease, now);
  }

  responded(connection: Connection, request: Request, response: Response, now: number): void {
    if (response.status === UNAUTHORIZED && this.#context.token.reloadAfterRejection(connection.token)) {
      connection.retire();
      request.interrupt();
    } else {
      this.#context.responded(this, request, response, now);
      request.respond(response);
    }
  }

  pingFailed(isSilent: boolean, pingedAt: number, now: number): void {
    if (isSilent) this.#context.timedOut(this, pingedAt, now);
    else this.#context.failed(this, pingedAt, now);
  }

  closed({ token, phase, hasResponded, startedAt }: Connection, cause: CloseCause, failure: Failure, requests: readonly Request[]): void {
    if (cause === "unauthorized" && this.#context.token.reloadAfterRejection(token)) {
      this.#nextUpgradeAt = 0;
      for (const request of requests) request.interrupt();
    } else if (phase === "upgrading") {
      this.stalled(requests);
    } else if (hasResponded && cause !== "malformed") {
      for (const request of requests) request.interrupt();
    } else {
      this.#context.failed(this, startedAt, this.#context.clock.now());
      for (const request of requests) {
        // A long poll implies that the node responded on an earlier connection.
        if (phase === "open" && request.spec.waitMs > 0) request.interrupt();
        else request.fail(failure);
      }
    }
  }

  /** The connection for new requests. */
  get #connection(): Connection | undefined {
    return this.#lastConnection?.isRetired ? undefined : this.#lastConnection;
  }
}
