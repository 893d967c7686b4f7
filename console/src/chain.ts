// Blocking chains: a holder may itself be waiting for a lock that another client holds.

import type { Holder, Lock, Waiter } from "./api.js";

/** The state of a lock, and the time at which it was fetched. */
export interface LockSnapshot {
  lock: Lock;
  at: number;
}

export interface Link extends LockSnapshot {
  /** The holder that waits for the next lock, or the root blocker. Undefined if the lock has no holder, as during a lock delay. */
  holder?: Holder | undefined;
  /** Whether the holder's wait was matched only by owner name, which other clients may share. */
  isMatchedByOwner: boolean;
}

export interface Chain {
  links: Link[];
  /** Whether the last holder waits for a lock earlier in the chain. */
  isCycle: boolean;
}

interface QueueEntry extends LockSnapshot {
  waiter: Waiter;
}

interface NextHop {
  entry: QueueEntry;
  isMatchedByOwner: boolean;
}

interface HolderHop {
  holder: Holder;
  next: NextHop | undefined;
}

/**
 * Minimum age of the holds and waits that close a cycle. The graph combines responses fetched at different times, so newer ones may never
 * have coexisted.
 */
const SETTLED_MS = 10_000;
/** Maximum number of waits indexed per owner name. Hundreds of workers may share one name. */
const SAME_OWNER_MAX = 20;

/** Identifies a lock across namespaces. */
export const lockId = ({ namespace, name }: Pick<Lock, "namespace" | "name">) => `${namespace}\n${name}`;

function partyKey(lease: string | null, actor: string | null): string {
  return lease ? `${lease}\n${actor ?? ""}` : "";
}

/** An index of the waits on a set of locks, keyed by waiter. */
export class WaitGraph {
  private readonly byParty = new Map<string, QueueEntry>();
  private readonly byOwner = new Map<string, QueueEntry[]>();

  /** If a lock appears in several pages, the first occurrence is used. */
  constructor(pages: { locks: Lock[]; at: number }[]) {
    const seen = new Set<string>();
    for (const { locks, at } of pages) {
      for (const lock of locks) {
        if (!seen.has(lockId(lock))) for (const waiter of lock.waiters) this.add({ lock, at, waiter });
        seen.add(lockId(lock));
      }
    }
  }

  private add(entry: QueueEntry): void {
    const { lease, actor, owner } = entry.waiter;
    const key = partyKey(lease, actor);
    if (key && !this.byParty.has(key)) this.byParty.set(key, entry);
    const entries = this.byOwner.get(owner);
    if (!entries) this.byOwner.set(owner, [entry]);
    else if (entries.length < SAME_OWNER_MAX) entries.push(entry);
  }

  /**
   * Returns the wait that blocks `holder`, if any. A wait on a `visited` lock counts only if lease and actor match exactly and both the
   * hold and the wait are older than `SETTLED_MS`.
   */
  private next(holder: Holder, visited: Set<string>): NextHop | undefined {
    const exact = this.byParty.get(partyKey(holder.lease, holder.actor));
    const isSettled = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > SETTLED_MS;
    if (exact && (isSettled || !visited.has(lockId(exact.lock)))) return { entry: exact, isMatchedByOwner: false };
    // Different actors are different parties, even if they have the same owner.
    const isOtherActor = (waiter: Waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
    const entry = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !visited.has(lockId(lock)) && !isOtherActor(waiter));
    return entry && { entry, isMatchedByOwner: !holder.actor || entry.waiter.actor !== holder.actor };
  }

  /** Follows the chain from a lock to its root blocker: the holder that is not itself waiting. */
  chain(start: LockSnapshot): Chain {
    const links: Link[] = [];
    const visited = new Set<string>();
    let at: LockSnapshot | undefined = start;
    while (at) {
      visited.add(lockId(at.lock));
      const holders: HolderHop[] = at.lock.holders.map((holder) => ({ holder, next: this.next(holder, visited) }));
      const chosen: HolderHop | undefined = holders.find(({ next }) => next) ?? holders[0];
      links.push({ ...at, holder: chosen?.holder, isMatchedByOwner: chosen?.next?.isMatchedByOwner ?? false });
      at = chosen?.next?.entry;
      if (at && visited.has(lockId(at.lock))) return { links, isCycle: true };
    }
    return { links, isCycle: false };
  }
}
