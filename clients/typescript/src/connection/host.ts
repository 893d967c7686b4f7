import { LONG_AGO } from "../common/clock.js";
import { LOOKUP_INTERVAL_MIN_MS } from "../selection/constants.js";
import type { Pool } from "../selection/pool.js";
import { Address, type AddressContext } from "./address.js";
import { type Failure, failureOfError, TIMED_OUT } from "./failure.js";

/** A configured endpoint. It keeps the last known IP addresses of its host name in the pool. */
export class Host {
  readonly url: string;
  /** The address that stands for the host in the pool until its name is resolved. Nothing is sent to it. */
  readonly placeholder: Address | undefined;
  /** Why the last lookup failed. */
  failure: Failure = TIMED_OUT;
  /** The result of the last successful lookup. */
  ips: readonly string[] = [];
  readonly #pool: Pool<Address>;
  readonly #context: AddressContext;
  /** Undefined if the host is an IP address or the runtime resolves names itself. */
  readonly #resolve: (() => Promise<readonly string[]>) | undefined;
  #addresses: readonly Address[];
  #lookup: Promise<void> | undefined;
  #lookedUpAt = LONG_AGO;

  /** `knownIps` are used until a lookup succeeds. */
  constructor(url: string, pool: Pool<Address>, context: AddressContext, knownIps: readonly string[] = []) {
    this.url = url;
    this.#pool = pool;
    this.#context = context;
    this.#addresses = [new Address({ url, ip: undefined }, context)];
    pool.replace([], this.#addresses);
    const { hostname } = new URL(url);
    const { resolve } = context.network;
    if (resolve === undefined || /^[\d.]+$|^\[/.test(hostname)) return;
    this.placeholder = this.#addresses[0];
    this.#resolve = () => resolve(hostname);
    if (knownIps.length > 0) this.#update(knownIps);
  }

  get isResolved(): boolean {
    return this.#addresses[0] !== this.placeholder;
  }

  /** Looks up the name, unless a lookup is running or has just finished. Resolves once no lookup is running. */
  async refresh(): Promise<void> {
    const { clock } = this.#context;
    if (this.#resolve === undefined || clock.now() < this.#lookedUpAt + LOOKUP_INTERVAL_MIN_MS) return;
    this.#lookup ??= this.#resolve()
      .then((ips) => this.#update(ips))
      .catch((error) => {
        // The known addresses are kept, because their nodes may still be reachable.
        this.failure = failureOfError(error);
      })
      .then(() => {
        this.#lookedUpAt = clock.now();
        this.#lookup = undefined;
      });
    await this.#lookup;
  }

  /** Addresses that remain keep their place in the pool and their connections. */
  #update(ips: readonly string[]): void {
    if (ips.length === 0) throw new Error("the host name has no address");
    this.ips = ips;
    const kept = this.#addresses.filter(({ target }) => ips.some((ip) => ip === target.ip));
    const removed = this.#addresses.filter((address) => !kept.includes(address));
    const newIps = [...new Set(ips)].filter((ip) => !kept.some(({ target }) => ip === target.ip));
    const added = newIps.map((ip) => new Address({ url: this.url, ip }, this.#context));
    this.#addresses = [...kept, ...added];
    this.#pool.replace(removed, added);
    for (const address of removed) address.replaceConnections();
  }
}
