import { AccessToken } from "./access-token.js";
import type { Address } from "./address.js";
import { Host, type HostListener } from "./host.js";
import type { Network } from "./network.js";
import { createNodeNetwork } from "./node-network.js";
import type { Request } from "./request.js";
import { clearTimeout, IS_NODE, monotonic, setBackgroundTimeout, type Timer } from "./runtime.js";
import type { Settings } from "./settings.js";
import { createReader } from "./sources.js";
import { createWebNetwork } from "./web-network.js";

/** Host names are resolved in advance, and refreshed at this interval. */
const LOOKUP_AGE_MAX_MS = 60_000;
/** Bounds of the exponential backoff between searches for the leader. */
const [SEARCH_BACKOFF_MIN_MS, SEARCH_BACKOFF_MAX_MS] = [1_000, 30_000];
/** An address is not chosen as the leader for this long after a failure, because a partitioned leader still reports that role. */
const LEADER_COOLDOWN_MS = 3_000;

/** Manages a client's connections, and chooses the node for new holds: the leader, if one can be found. */
export class Transport implements HostListener {
  readonly hosts: readonly Host[];
  readonly watchLongPollsMax: number;
  /** The index of the host at which new holds start. */
  preferred: number;
  #refreshAt = 0;
  #searchTimer: Timer | undefined;
  #searchBackoffMs = SEARCH_BACKOFF_MIN_MS;

  /** Rejects if the CA file or the token file cannot be used. */
  static async create({ nodes, ca, token }: Settings, network?: Network): Promise<Transport> {
    const accessToken = new AccessToken(token && (await createReader(token)));
    network ??= ca === undefined && !IS_NODE ? createWebNetwork() : await createNodeNetwork(ca && (await createReader(ca))());
    return new Transport(nodes, network, accessToken);
  }

  constructor(nodes: readonly string[], network: Network, token: AccessToken) {
    this.hosts = nodes.map((url) => new Host(url, network, token, this));
    this.watchLongPollsMax = network.watchLongPollsMax;
    this.preferred = Math.floor(Math.random() * nodes.length);
  }

  /** The address at which new holds start. */
  get current(): Address | undefined {
    return this.addressOf(this.preferred);
  }

  addressOf(node: number): Address | undefined {
    return this.hosts[node]?.addresses[0];
  }

  /** Sends a request to a node. `now` is a reading of the client's clock. */
  send(node: number, request: Request, now: number): void {
    if (now >= this.#refreshAt) {
      this.#refreshAt = now + LOOKUP_AGE_MAX_MS;
      for (const host of this.hosts) host.refresh(0);
    }
    this.hosts[node]?.send(request);
  }

  /** Closes each WebSocket once its pending requests complete. A later request reconnects. */
  disconnect(except?: Address): void {
    for (const { addresses } of this.hosts) for (const address of addresses) if (address !== except) address.retire();
  }

  failed(host: Host): void {
    if (host !== this.hosts[this.preferred]) return;
    this.preferred = (this.preferred + 1) % this.hosts.length;
    this.#resetSearch();
    // The next address may already be connected, in which case it will not report its role again.
    this.#searchTimer ??= setBackgroundTimeout(this.#search, SEARCH_BACKOFF_MIN_MS);
  }

  reportedRole(host: Host, address: Address): void {
    const isTrusted = monotonic() >= address.failedAt + LEADER_COOLDOWN_MS;
    if (address.isLeader && isTrusted && !this.current?.isLeader) {
      this.preferred = this.hosts.indexOf(host);
      host.prefer(address);
    }
    if (address !== this.current) address.closeIfIdle();
    else if (address.isLeader) {
      this.disconnect(address);
      this.#resetSearch();
    } else if (this.#searchTimer === undefined) this.#search();
  }

  /** Probes the other addresses for as long as the current one is a follower. */
  readonly #search = (): void => {
    this.#searchTimer = undefined;
    if (!this.#isConnectedToFollower) {
      this.#searchBackoffMs = SEARCH_BACKOFF_MIN_MS;
      return;
    }
    this.#searchTimer = setBackgroundTimeout(this.#search, this.#searchBackoffMs);
    this.#searchBackoffMs = Math.min(2 * this.#searchBackoffMs, SEARCH_BACKOFF_MAX_MS);
    for (const host of this.hosts) void host.waitForAddresses().then(() => this.#probe(host));
  };

  get #isConnectedToFollower(): boolean {
    const { current } = this;
    return current?.isConnected === true && !current.isLeader;
  }

  #probe(host: Host): void {
    for (const address of host.addresses) {
      if (!this.#isConnectedToFollower || address === this.current) continue;
      if (address.isLeader && !address.isIdle) this.reportedRole(host, address);
      else address.probe();
    }
  }

  #resetSearch(): void {
    if (this.#searchBackoffMs > 2 * SEARCH_BACKOFF_MIN_MS) {
      clearTimeout(this.#searchTimer);
      this.#searchTimer = setBackgroundTimeout(this.#search, SEARCH_BACKOFF_MIN_MS);
    }
    this.#searchBackoffMs = SEARCH_BACKOFF_MIN_MS;
  }
}
