// Blocking chains: a holder may itself be waiting for a lock that another client holds.

import type { Holder, Lock, Waiter } from "./api.js";

/** A lock that somebody waits for, and when that was true. */
export interface LockSnapshot {
  lock: Lock;
  at: number;
}

export interface Link extends LockSnapshot {
  /** Who waits for the next lock, or is at the root. None holds the lock during a lock-delay. */
  holder?: Holder | undefined;
  /** Its wait was found by its name alone, which others may have, too. */
  isMatchedByOwner: boolean;
}

export interface Chain {
  links: Link[];
  /** The last holder waits for a lock that stands further up. */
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

/** Answers of several moments are put together. What is older than the time between them was true at one moment. */
const SETTLED_MS = 10_000;
/** Of waits with the same owner only so many are looked at: hundreds of workers may have one name. */
const SAME_OWNER_MAX = 20;

/** Identifies a lock across namespaces. */
export const lockId = ({ namespace, name }: Pick<Lock, "namespace" | "name">) => `${namespace}\n${name}`;

function partyKey(lease: string | null, actor: string | null): string {
  return lease ? `${lease}\n${actor ?? ""}` : "";
}

/** The waits of some locks, to be found by who waits. */
export class WaitGraph {
  private readonly byParty = new Map<string, QueueEntry>();
  private readonly byOwner = new Map<string, QueueEntry[]>();

  /** If a lock is in several answers, the first one counts. */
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

  /** What a holder waits for. A lock that was `passed` counts only if it surely is the same party that waits for it, and has for long. */
  private next(holder: Holder, visited: Set<string>): NextHop | undefined {
    const exact = this.byParty.get(partyKey(holder.lease, holder.actor));
    const isSettled = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > SETTLED_MS;
    if (exact && (isSettled || !visited.has(lockId(exact.lock)))) return { entry: exact, isMatchedByOwner: false };
    // Two actors are two parties, whatever their owner.
    const isOtherActor = (waiter: Waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
    const entry = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !visited.has(lockId(lock)) && !isOtherActor(waiter));
    return entry && { entry, isMatchedByOwner: !holder.actor || entry.waiter.actor !== holder.actor };
  }

  /** From a lock to the holder at the root, whom nobody keeps waiting. */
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
