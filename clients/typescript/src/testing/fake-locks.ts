import { MultiMap } from "../common/multi-map.js";
import type { Renewer } from "../hold/renewer.js";
import { Locks } from "../locks.js";
import type { LocksOptions } from "../settings.js";
import { LockTable } from "./lock-table.js";
import { createMemoryNetwork } from "./memory-network.js";

const LOSS_NOTE = "FakeLocks.lose";

/**
 * A client for unit tests: the real client, connected to its own in-memory lock table. It uses no sockets or environment variables, runs
 * in real time, and has the widest limits that a cluster can have.
 */
export class FakeLocks extends Locks {
  readonly #table: LockTable;
  readonly #held: MultiMap<Renewer>;

  constructor(options: Pick<LocksOptions, "owner" | "onLock" | "onWait"> = {}) {
    const [table, held] = [new LockTable(), new MultiMap<Renewer>()];
    const settings = { nodes: ["http://fake.invalid"], namespace: undefined, token: undefined, ca: undefined, owner: options.owner };
    super(options, { settings, network: createMemoryNetwork(table), held });
    this.#table = table;
    this.#held = held;
  }

  /** Has another client hold the lock exclusively until {@link makeFree}. If the lock is in use, that client queues for it. */
  makeBusy(name: string, { owner = "another client", value = "" }: { readonly owner?: string; readonly value?: string } = {}): void {
    this.#table.hold({ id: `busy/${name}`, locks: [{ name }], owner, value, ttl_ms: 30_000, wait_ms: 0 });
  }

  /** Undoes {@link makeBusy}. */
  makeFree(name: string): void {
    this.#table.release(`busy/${name}`);
  }

  /** Force-releases the lock and its reservations, or throws if it is free. Its holders' signals abort before this call returns. */
  lose(name: string): void {
    this.#table.forceRelease(name, LOSS_NOTE);
    for (const renewer of [...(this.#held.get(name) ?? [])]) renewer.forceRelease(LOSS_NOTE);
  }
}
