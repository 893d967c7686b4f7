// Blocking chains: a holder may itself be waiting for a lock that another client holds.

import type { Holder, Lock, Waiter } from "./api.js";

/** A lock that somebody waits for, and when that was true. */
export interface Awaited {
  lock: Lock;
  at: number;
}

export interface Link extends Awaited {
  /** Who waits for the next lock, or is at the root. None holds the lock during a lock-delay. */
  holder?: Holder | undefined;
  /** Its wait was found by its name alone, which others may have, too. */
  isByName: boolean;
}

export interface Chain {
  links: Link[];
  /** The last holder waits for a lock that stands further up. */
  isCircle: boolean;
}

interface Place extends Awaited {
  waiter: Waiter;
}

interface Next {
  place: Place;
  isByName: boolean;
}

interface Held {
  holder: Holder;
  next: Next | undefined;
}

/** Answers of several moments are put together. What is older than the time between them was true at one moment. */
const SETTLED_MS = 10_000;
/** Of waits with the same owner only so many are looked at: hundreds of workers may have one name. */
const SAME_OWNER_MAX = 20;

/** Identifies a lock across namespaces. */
export const lockId = ({ namespace, name }: Pick<Lock, "namespace" | "name">) => `${namespace}\n${name}`;

function party(lease: string | null, actor: string | null): string {
  return lease ? `${lease}\n${actor ?? ""}` : "";
}

/** The waits of some locks, to be found by who waits. */
export class Waits {
  private readonly byParty = new Map<string, Place>();
  private readonly byOwner = new Map<string, Place[]>();

  /** If a lock is in several answers, the first one counts. */
  constructor(answers: { locks: Lock[]; at: number }[]) {
    const seen = new Set<string>();
    for (const { locks, at } of answers) {
      for (const lock of locks) {
        if (!seen.has(lockId(lock))) for (const waiter of lock.waiters) this.add({ lock, at, waiter });
        seen.add(lockId(lock));
      }
    }
  }

  private add(place: Place): void {
    const { lease, actor, owner } = place.waiter;
    const key = party(lease, actor);
    if (key && !this.byParty.has(key)) this.byParty.set(key, place);
    const same = this.byOwner.get(owner);
    if (!same) this.byOwner.set(owner, [place]);
    else if (same.length < SAME_OWNER_MAX) same.push(place);
  }

  /** What a holder waits for. A lock that was `passed` counts only if it surely is the same party that waits for it, and has for long. */
  private next(holder: Holder, passed: Set<string>): Next | undefined {
    const exact = this.byParty.get(party(holder.lease, holder.actor));
    const isSettled = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > SETTLED_MS;
    if (exact && (isSettled || !passed.has(lockId(exact.lock)))) return { place: exact, isByName: false };
    // Two actors are two parties, whatever their owner.
    const isOther = (waiter: Waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
    const place = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !passed.has(lockId(lock)) && !isOther(waiter));
    return place && { place, isByName: !holder.actor || place.waiter.actor !== holder.actor };
  }

  /** From a lock to the holder at the root, whom nobody keeps waiting. */
  chain(start: Awaited): Chain {
    const links: Link[] = [];
    const passed = new Set<string>();
    let at: Awaited | undefined = start;
    while (at) {
      passed.add(lockId(at.lock));
      const holders: Held[] = at.lock.holders.map((holder) => ({ holder, next: this.next(holder, passed) }));
      const held: Held | undefined = holders.find(({ next }) => next) ?? holders[0];
      links.push({ ...at, holder: held?.holder, isByName: held?.next?.isByName ?? false });
      at = held?.next?.place;
      if (at && passed.has(lockId(at.lock))) return { links, isCircle: true };
    }
    return { links, isCircle: false };
  }
}
