import type { AccessToken } from "./access-token.js";
import { Connection, type ConnectionListener, MESSAGE_BYTES_MAX } from "./connection.js";
import type { CloseCause, Network, Target } from "./network.js";
import type { RawResponse } from "./reply.js";
import type { Request } from "./request.js";
import { monotonic } from "./runtime.js";

/** Delay before a failed WebSocket upgrade is retried, if plain HTTP works. */
const UPGRADE_RETRY_MS = 10_000;
/** Minimum interval between two replacements of the connection. */
const RECONNECT_INTERVAL_MS = 1_000;
const UNAUTHORIZED = 401;
/**
 * Matches a lone surrogate as `JSON.stringify` escapes it. The node treats such a message as malformed and closes the WebSocket, which all
 * holds share.
 */
const LONE_SURROGATE = /\\ud[89a-f][0-9a-f]{2}/;

export interface AddressListener {
  /** Returns whether the host has another address that has never failed. */
  hasAlternative(address: Address): boolean;
  /** Called when a request could not be sent because no connection could be established. */
  unreachable(request: Request, detail: string): void;
  failed(address: Address): void;
  reportedRole(address: Address): void;
}

/** One IP address of a node. Requests use its WebSocket, or plain HTTP if the upgrade fails. */
export class Address implements ConnectionListener {
  readonly target: Target;
  failedAt = Number.NEGATIVE_INFINITY;
  readonly #network: Network;
  readonly #token: AccessToken;
  readonly #listener: AddressListener;
  /** The connection used for new requests. */
  #connection: Connection | undefined;
  #replacedAt = Number.NEGATIVE_INFINITY;
  /** No upgrade is attempted before this time. */
  #nextUpgradeAt = 0;
  /** Whether plain HTTP has worked since the upgrade failed. If so, requests do not wait for the next upgrade attempt. */
  #isPlainWorking = false;
  #plainResponseCount = 0;

  constructor(target: Target, network: Network, token: AccessToken, listener: AddressListener) {
    this.target = target;
    this.#network = network;
    this.#token = token;
    this.#listener = listener;
  }

  get isConnected(): boolean {
    return this.#connection?.hasOpened === true;
  }

  get isLeader(): boolean {
    return this.#connection?.isLeader === true;
  }

  get isIdle(): boolean {
    return this.#connection?.isIdle ?? true;
  }

  /** Whether new requests fall back to plain HTTP. */
  get isPlain(): boolean {
    return !this.isConnected && (this.#isPlainWorking || monotonic() < this.#nextUpgradeAt);
  }

  send(request: Request): void {
    if (!request.isOpen) return;
    request.address = this;
    // A UTF-16 code unit encodes to at most three bytes of UTF-8.
    const isLarge = request.body.length * 3 > MESSAGE_BYTES_MAX && this.#network.byteLength(request.body) > MESSAGE_BYTES_MAX;
    const needsPlain = isLarge || (request.call !== "hold" && request.call !== "release") || LONE_SURROGATE.test(request.body);
    const connection = needsPlain ? undefined : this.#connect();
    if (connection !== undefined && !this.isPlain) connection.add(request);
    else this.post(request);
  }

  /** Sends the request over plain HTTP. */
  post(request: Request): void {
    const token = this.#token.value;
    const isFallback = this.isPlain;
    request.connection = undefined;
    request.receivedCountAtSend = this.#plainResponseCount;
    request.abort = this.#network.post(this.target, request, token, (result) => {
      if (!request.isOpen) return;
      if (typeof result === "string") {
        this.#isPlainWorking = false;
        this.#fail();
        request.fail(result);
        return;
      }
      this.#plainResponseCount += 1;
      if (isFallback && !this.isConnected) this.#isPlainWorking = true;
      if (result.status === UNAUTHORIZED && this.#token.reloadAfterRejection(token)) {
        this.#nextUpgradeAt = 0;
        this.post(request);
      } else request.respond(result);
    });
  }

  /**
   * Connects in the background to check whether this node is the leader. An idle connection is replaced, because the role that it last
   * reported may be stale.
   */
  probe(): void {
    if (this.isConnected) this.closeIfIdle();
    this.#connect();
  }

  closeIfIdle(): void {
    if (this.isIdle) this.retire();
  }

  /** Stops using the current connection, which closes once its pending requests complete. */
  retire(): void {
    const connection = this.#connection;
    this.#connection = undefined;
    connection?.retire();
  }

  /** Handles an overdue response. This counts as a failure of the address only if nothing else has arrived since the request was sent. */
  reportOverdue(request: Request): void {
    const { connection } = request;
    if (request.receivedCountAtSend !== (connection?.receivedCount ?? this.#plainResponseCount)) return;
    if (connection === undefined) this.#isPlainWorking = false;
    this.reportFailure(request);
  }

  /** Records that the request got no usable response. */
  reportFailure({ connection }: Request): void {
    // Behind a load balancer, a retired connection may lead to a different node than the current one.
    if (connection?.isRetired) return;
    if (connection !== undefined && connection === this.#connection) {
      const now = monotonic();
      if (!connection.hasOpened) this.#nextUpgradeAt = now + RECONNECT_INTERVAL_MS;
      if (!connection.hasOpened || now >= this.#replacedAt + RECONNECT_INTERVAL_MS) {
        this.#replacedAt = now;
        this.retire();
      }
    }
    this.#fail();
  }

  opened(): void {
    this.#isPlainWorking = false;
    this.#nextUpgradeAt = 0;
  }

  reportedRole(connection: Connection): void {
    if (connection === this.#connection) this.#listener.reportedRole(this);
  }

  responded(connection: Connection, request: Request, response: RawResponse): void {
    if (response.status === UNAUTHORIZED && this.#token.reloadAfterRejection(connection.token)) {
      if (connection === this.#connection) this.retire();
      this.send(request);
    } else request.respond(response);
  }

  closed(connection: Connection, cause: CloseCause, detail: string, requests: readonly Request[]): void {
    const isCurrent = connection === this.#connection;
    if (isCurrent) this.#connection = undefined;
    const hasNewToken = cause === "unauthorized" && this.#token.reloadAfterRejection(connection.token);
    if (connection.hasOpened) {
      if (isCurrent && cause === "malformed") this.#fail(RECONNECT_INTERVAL_MS);
      for (const request of requests) request.fail(detail, cause !== "malformed");
    } else if (cause === "unreachable") {
      if (isCurrent) this.#fail(this.#isPlainWorking ? RECONNECT_INTERVAL_MS : 0);
      for (const request of requests) this.#listener.unreachable(request, detail);
    } else {
      if (isCurrent && !hasNewToken) this.#fallBack(cause === "rejected" || cause === "unauthorized", requests.length > 0);
      for (const request of requests) {
        // A long poll over plain HTTP needs a slot, so the hold must issue a new request.
        if (request.isLongPoll) request.fail(detail, true);
        else this.send(request);
      }
    }
  }

  #connect(): Connection | undefined {
    if (this.#connection === undefined && monotonic() >= this.#nextUpgradeAt) {
      this.#connection = new Connection(this.#network, this.target, this.#token.value, this.#listener.hasAlternative(this), this);
    }
    return this.#connection;
  }

  /**
   * Falls back to plain HTTP after a failed upgrade. If the upgrade got no response, the node may simply be down, so the upgrade is retried
   * soon unless plain HTTP works.
   */
  #fallBack(hasResponded: boolean, hasRequests: boolean): void {
    if (hasResponded) this.#isPlainWorking = true;
    if (this.#isPlainWorking) this.#nextUpgradeAt = monotonic() + UPGRADE_RETRY_MS;
    else if (hasRequests) this.#nextUpgradeAt = monotonic() + RECONNECT_INTERVAL_MS;
  }

  #fail(upgradePauseMs = 0): void {
    this.failedAt = monotonic();
    this.#nextUpgradeAt = Math.max(this.#nextUpgradeAt, this.failedAt + upgradePauseMs);
    this.#listener.failed(this);
  }
}
