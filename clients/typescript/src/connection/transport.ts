import type { Clock } from "../common/clock.js";
import { IS_NODE } from "../common/runtime.js";
import { LOOKUP_INTERVAL_MAX_MS } from "../selection/constants.js";
import { Pool } from "../selection/pool.js";
import { classify, isResult, type Response, type Verdict } from "../selection/verdict.js";
import { AccessToken } from "./access-token.js";
import type { Address, AddressContext } from "./address.js";
import type { Connection } from "./connection.js";
import { Host } from "./host.js";
import type { Network } from "./network.js";
import { createNodeNetwork } from "./node-network.js";
import type { Request, RequestSpec } from "./request.js";
import { createReader, type Source } from "./sources.js";
import { createWebNetwork } from "./web-network.js";

export interface TransportSettings {
  /** Base URLs such as `http://host:port`, optionally with a path prefix. */
  readonly nodes: readonly string[];
  readonly token: Source | undefined;
  readonly ca: Source | undefined;
}

/** What a transport has read from the token file and from DNS. A copy starts with it, because those sources may be unavailable by then. */
export interface LearnedSettings {
  readonly token: string | undefined;
  readonly hosts: readonly { readonly url: string; readonly ips: readonly string[] }[];
}

/** Returns the settings with the contents of the CA file, which is read only once. Throws if the file cannot be used. */
export function readCa({ nodes, token, ca }: TransportSettings): TransportSettings {
  return { nodes, token, ca: ca && { text: createReader(ca)() } };
}

/** A client's connections to one cluster. Passes their events to the {@link Pool}, and acts on its decisions. */
export class Transport implements AddressContext {
  readonly pool = new Pool<Address>();
  readonly network: Network;
  readonly token: AccessToken;
  readonly clock: Clock;
  readonly #hosts: readonly Host[];
  #nextLookupAt = 0;
  #learned: LearnedSettings | undefined;

  /** Throws if the CA file or the token file cannot be used. */
  static create({ nodes, ca, token }: TransportSettings, clock: Clock, network?: Network, learned?: LearnedSettings): Transport {
    const accessToken = new AccessToken(token && createReader(token), learned?.token);
    network ??= ca === undefined && !IS_NODE ? createWebNetwork() : createNodeNetwork(ca && createReader(ca)());
    return new Transport(nodes, network, accessToken, clock, learned?.hosts);
  }

  constructor(nodes: readonly string[], network: Network, token: AccessToken, clock: Clock, known: LearnedSettings["hosts"] = []) {
    this.network = network;
    this.token = token;
    this.clock = clock;
    // A random first host spreads the clients over the nodes.
    const first = Math.floor(Math.random() * nodes.length);
    const createHost = (url: string) => new Host(url, this.pool, this, known.find((host) => host.url === url)?.ips);
    this.#hosts = [...nodes.slice(first), ...nodes.slice(0, first)].map(createHost);
  }

  /** The same object is returned until the token is reloaded or a lookup succeeds. */
  get learned(): LearnedSettings {
    const last = this.#learned;
    const hasSameIps = (host: Host, index: number) => host.ips === last?.hosts[index]?.ips;
    if (last !== undefined && last.token === this.token.value && this.#hosts.every(hasSameIps)) return last;
    this.#learned = { token: this.token.value, hosts: this.#hosts.map(({ url, ips }) => ({ url, ips })) };
    return this.#learned;
  }

  /** Sends a request. It waits only for the first DNS lookup of its host, because a lookup can take longer than a lock's TTL. */
  send(request: Request, address = this.pool.current): void {
    const { sentAt } = request.spec;
    if (sentAt >= this.#nextLookupAt) {
      this.#nextLookupAt = sentAt + LOOKUP_INTERVAL_MAX_MS;
      for (const host of this.#hosts) void host.refresh();
    }
    request.address = address;
    const host = this.#unresolvedHost(address);
    if (host === undefined) address.send(request);
    else void this.#sendAfterLookup(host, address, request);
  }

  /** Returns the address's WebSocket, and opens one if possible. */
  connect(address: Address, now: number): Connection | undefined {
    const host = this.#unresolvedHost(address);
    void host?.refresh();
    return host === undefined ? address.connect(now) : undefined;
  }

  /** Closes each WebSocket once its pending requests complete. A later request reconnects. */
  disconnect(except?: Address): void {
    for (const address of this.pool.addresses) if (address !== except) address.retire();
  }

  /** Like {@link disconnect}, and also closes the idle connections of plain requests. */
  close(): void {
    this.disconnect();
    for (const { target } of this.pool.addresses) this.network.replaceConnections?.(target);
  }

  /** Records a response other than the result of the call. */
  recordError(address: Address, { kind, sentAt }: RequestSpec, response: Response, now: number): Verdict {
    const { verdict, delayMs } = classify(response, kind);
    if (delayMs > 0) this.pool.delay(address, delayMs, now);
    if (verdict === "failed") this.failed(address, sentAt, now);
    return verdict;
  }

  responded(address: Address, { spec, isLossPoll }: Request, response: Response, now: number): void {
    if (isLossPoll) return;
    if (isResult(response) || this.recordError(address, spec, response, now) === "final") this.pool.onSuccess(address, now);
  }

  failed(address: Address, since: number, now: number): void {
    if (this.pool.onFailure(address, since, now)) this.#reconnect(address);
  }

  timedOut(address: Address, since: number, now: number): void {
    if (this.pool.onTimeout(address, since, now)) this.#reconnect(address);
  }

  /** Only a client that releases locks gains from the leader, so others stay at a follower. */
  reportedRole(address: Address, connection: Connection, isLeader: boolean, hasRelease: boolean, now: number): void {
    const previous = this.pool.current;
    const shouldSearch = (isLeader || hasRelease) && this.pool.onRole(address, isLeader, now);
    if (address !== this.pool.current && !connection.wasUsed) connection.retire();
    else if (previous !== this.pool.current) this.disconnect(address);
    if (shouldSearch) this.#searchForLeader(now);
  }

  siblingsOf(address: Address): Address[] {
    return this.pool.addresses.filter((other) => other !== address && other.target.url === address.target.url && other.target.ip);
  }

  reroute(address: Address, request: Request): void {
    if (!request.isOpen) return;
    // A long poll may now need a slot, a read chooses its addresses itself, and a sender names the host in its errors.
    if (request.spec.waitMs > 0 || request.isRead || address.target.url !== this.pool.current.target.url) request.interrupt();
    else this.send(request);
  }

  #unresolvedHost(address: Address): Host | undefined {
    for (const host of this.#hosts) if (host.placeholder === address) return host;
    return undefined;
  }

  async #sendAfterLookup(host: Host, placeholder: Address, request: Request): Promise<void> {
    await host.refresh();
    if (host.isResolved) {
      this.reroute(placeholder, request);
    } else if (request.isOpen) {
      this.failed(placeholder, request.spec.sentAt, this.clock.now());
      request.fail(host.failure);
    }
  }

  #reconnect(address: Address): void {
    // A handshake is kept if there is another address: restarting it would add to the load that has made it slow.
    address.replaceConnections(this.pool.size > 1);
    for (const host of this.#hosts) if (host.url === address.target.url) void host.refresh();
  }

  /** The first message on each connection has the role of its node. An open connection is replaced, because an idle one gets no message. */
  #searchForLeader(now: number): void {
    for (const address of this.pool.addresses.slice(1)) {
      if (address.isConnected) address.retire();
      this.connect(address, now);
    }
  }
}
