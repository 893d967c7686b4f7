import type { AccessToken } from "./access-token.js";
import { Address, type AddressListener } from "./address.js";
import { describeError, type Network } from "./network.js";
import type { Request } from "./request.js";
import { monotonic } from "./runtime.js";

/** Minimum interval between DNS lookups that are triggered by failures. */
const LOOKUP_INTERVAL_MIN_MS = 500;

export interface HostListener {
  /** Called when the host's active address fails. */
  failed(host: Host): void;
  reportedRole(host: Host, address: Address): void;
}

/**
 * A configured endpoint and the last known IP addresses of its host name. Requests wait only for the first DNS lookup, because a lookup can
 * take longer than a lock's TTL.
 */
export class Host implements AddressListener {
  readonly url: string;
  /** The known addresses, of which the first is active. Empty until the name is resolved. */
  addresses: readonly Address[] = [];
  readonly #network: Network;
  readonly #token: AccessToken;
  readonly #listener: HostListener;
  /** Undefined if the host is an IP address or the runtime resolves names itself. */
  readonly #resolve: (() => Promise<readonly string[]>) | undefined;
  #lookup: Promise<void> | undefined;
  #lookedUpAt = Number.NEGATIVE_INFINITY;
  #lookupError = "the host name has no address";

  constructor(url: string, network: Network, token: AccessToken, listener: HostListener) {
    this.url = url;
    this.#network = network;
    this.#token = token;
    this.#listener = listener;
    const { hostname } = new URL(url);
    const { resolve } = network;
    if (resolve === undefined || /^[\d.]+$|^\[/.test(hostname)) this.addresses = [this.#newAddress(undefined)];
    else this.#resolve = () => resolve(hostname);
  }

  send(request: Request): void {
    const address = this.addresses[0];
    if (address !== undefined) address.send(request);
    else void this.waitForAddresses().then(() => (this.addresses.length > 0 ? this.send(request) : request.fail(this.#lookupError)));
  }

  /** Resolves once the host has addresses, or a lookup has failed. */
  async waitForAddresses(): Promise<void> {
    if (this.addresses.length > 0) return;
    this.refresh(LOOKUP_INTERVAL_MIN_MS);
    await this.#lookup;
  }

  /** Resolves the name in the background, unless the last lookup is more recent than `ageMaxMs`. */
  refresh(ageMaxMs: number): void {
    if (this.#resolve === undefined || this.#lookup !== undefined || monotonic() < this.#lookedUpAt + ageMaxMs) return;
    this.#lookup = this.#resolve()
      .then((ips) => this.#update(ips))
      .catch((error) => {
        // Keep the known addresses, because their nodes may still be reachable.
        this.#lookupError = describeError(error);
      })
      .then(() => {
        this.#lookedUpAt = monotonic();
        this.#lookup = undefined;
      });
  }

  prefer(address: Address): void {
    this.addresses = [address, ...this.addresses.filter((other) => other !== address)];
  }

  hasAlternative(address: Address): boolean {
    return address === this.addresses[0] && this.addresses.some((other) => other !== address && other.failedAt < 0);
  }

  unreachable(request: Request, detail: string): void {
    request.unreachableCount += 1;
    if (request.unreachableCount < this.addresses.length && !request.isLongPoll) this.send(request);
    else request.fail(detail);
  }

  failed(address: Address): void {
    const index = this.addresses.indexOf(address);
    if (index < 0) return;
    this.addresses = [...this.addresses.filter((other) => other !== address), address];
    this.refresh(LOOKUP_INTERVAL_MIN_MS);
    if (index === 0) this.#listener.failed(this);
  }

  reportedRole(address: Address): void {
    if (this.addresses.includes(address)) this.#listener.reportedRole(this, address);
  }

  #update(ips: readonly string[]): void {
    const before = this.addresses;
    const kept = before.filter(({ target }) => ips.some((ip) => ip === target.ip));
    const added = [...new Set(ips)].filter((ip) => !before.some(({ target }) => ip === target.ip)).map((ip) => this.#newAddress(ip));
    // Insert new addresses before the first one that has failed and is not the leader's.
    const firstFailed = kept.findIndex((address) => address.failedAt >= 0 && !address.isLeader);
    kept.splice(firstFailed < 0 ? kept.length : firstFailed, 0, ...added);
    this.addresses = kept;
    for (const address of before) if (!kept.includes(address)) address.retire();
  }

  #newAddress(ip: string | undefined): Address {
    return new Address({ url: this.url, ip }, this.#network, this.#token, this);
  }
}
