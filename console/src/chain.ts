// Blocking chains: a holder may itself be waiting for a lock that another client holds.

import type { Holder, Lock, Waiter } from "./api.js";

/** The state of a lock, and the time at which it was fetched. */
export interface LockSnapshot {
  lock: Lock;
  fetchedAt: number;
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
const CYCLE_AGE_MS_MIN = 10_000;
/** Maximum number of waits indexed per owner name. Hundreds of workers may share one name. */
const SAME_OWNER_MAX = 20;

/** Identifies a lock across namespaces. */
export const lockId = ({ namespace, name }: Pick<Lock, "namespace" | "name">) => `${namespace}\n${name}`;

/**
 * Returns how many waiters the lock's holders block. An oversized waiter is blocked by a stored limit instead. Waiters that the node did
 * not list count as blocked, unless all listed ones are oversized, as in a paused pool.
 */
export function countBlocked({ waiters, waiter_count }: Lock): number {
  const oversized = waiters.filter((waiter) => waiter.oversized).length;
  return oversized === waiters.length ? 0 : waiter_count - oversized;
}

function actorKey(lease: string | null, actor: string | null): string {
  return lease ? `${lease}\n${actor ?? ""}` : "";
}

/** An index of the waits on a set of locks, keyed by waiter. */
export class WaitGraph {
  private readonly byActor = new Map<string, QueueEntry>();
  private readonly byOwner = new Map<string, QueueEntry[]>();

  /** If a lock appears in several pages, the first occurrence is used. */
  constructor(pages: { locks: Lock[]; fetchedAt: number }[]) {
    const seen = new Set<string>();
    for (const { locks, fetchedAt } of pages) {
      for (const lock of locks) {
        if (!seen.has(lockId(lock))) for (const waiter of lock.waiters) this.add({ lock, fetchedAt, waiter });
        seen.add(lockId(lock));
      }
    }
  }

  private add(entry: QueueEntry): void {
    const { lease, actor, owner, oversized } = entry.waiter;
    // No release would end this wait, so it links to no holder (M146).
    if (oversized) return;
    const key = actorKey(lease, actor);
    if (key && !this.byActor.has(key)) this.byActor.set(key, entry);
    const entries = this.byOwner.get(owner);
    if (!entries) this.byOwner.set(owner, [entry]);
    else if (entries.length < SAME_OWNER_MAX) entries.push(entry);
  }

  /**
   * Returns the wait that blocks `holder`, if any. A wait on a `visited` lock counts only if lease and actor match exactly and both the
   * hold and the wait are older than `CYCLE_AGE_MS_MIN`.
   */
  private nextHop(holder: Holder, visited: Set<string>): NextHop | undefined {
    const exact = this.byActor.get(actorKey(holder.lease, holder.actor));
    const isOldEnough = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > CYCLE_AGE_MS_MIN;
    if (exact && (isOldEnough || !visited.has(lockId(exact.lock)))) return { entry: exact, isMatchedByOwner: false };
    // Different actors are different parties, even if they have the same owner.
    const isOtherActor = (waiter: Waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
    const entry = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !visited.has(lockId(lock)) && !isOtherActor(waiter));
    return entry && { entry, isMatchedByOwner: !holder.actor || entry.waiter.actor !== holder.actor };
  }

  /** Follows the chain from a lock to its root blocker: the holder that is not itself waiting. */
  chain(start: LockSnapshot): Chain {
    const links: Link[] = [];
    const visited = new Set<string>();
    let current: LockSnapshot | undefined = start;
    while (current) {
      visited.add(lockId(current.lock));
      const holders: HolderHop[] = current.lock.holders.map((holder) => ({ holder, next: this.nextHop(holder, visited) }));
      const chosen: HolderHop | undefined = holders.find(({ next }) => next) ?? holders[0];
      links.push({ ...current, holder: chosen?.holder, isMatchedByOwner: chosen?.next?.isMatchedByOwner ?? false });
      current = chosen?.next?.entry;
      if (current && visited.has(lockId(current.lock))) return { links, isCycle: true };
    }
    return { links, isCycle: false };
  }
}
