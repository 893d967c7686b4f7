// @generated from console/src by console/build.js. Do not edit.
const CYCLE_AGE_MS_MIN = 10_000;
const SAME_OWNER_MAX = 20;
export const lockId = ({ namespace, name }) => `${namespace}\n${name}`;
export function countBlocked({ waiters, waiter_count }) {
 const oversized = waiters.filter((waiter) => waiter.oversized).length;
 return oversized === waiters.length ? 0 : waiter_count - oversized;
}
function actorKey(lease, actor) {
 return lease ? `${lease}\n${actor ?? ""}` : "";
}
export class WaitGraph {
 byActor = new Map();
 byOwner = new Map();
 constructor(pages) {
  const seen = new Set();
  for (const { locks, fetchedAt } of pages) {
   for (const lock of locks) {
    if (!seen.has(lockId(lock)))
     for (const waiter of lock.waiters)
      this.add({ lock, fetchedAt, waiter });
    seen.add(lockId(lock));
   }
  }
 }
 add(entry) {
  const { lease, actor, owner, oversized } = entry.waiter;
  if (oversized)
   return;
  const key = actorKey(lease, actor);
  if (key && !this.byActor.has(key))
   this.byActor.set(key, entry);
  const entries = this.byOwner.get(owner);
  if (!entries)
   this.byOwner.set(owner, [entry]);
  else if (entries.length < SAME_OWNER_MAX)
   entries.push(entry);
 }
 nextHop(holder, visited) {
  const exact = this.byActor.get(actorKey(holder.lease, holder.actor));
  const isOldEnough = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > CYCLE_AGE_MS_MIN;
  if (exact && (isOldEnough || !visited.has(lockId(exact.lock))))
   return { entry: exact, isMatchedByOwner: false };
  const isOtherActor = (waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
  const entry = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !visited.has(lockId(lock)) && !isOtherActor(waiter));
  return entry && { entry, isMatchedByOwner: !holder.actor || entry.waiter.actor !== holder.actor };
 }
 chain(start) {
  const links = [];
  const visited = new Set();
  let current = start;
  while (current) {
   visited.add(lockId(current.lock));
   const holders = current.lock.holders.map((holder) => ({ holder, next: this.nextHop(holder, visited) }));
   const chosen = holders.find(({ next }) => next) ?? holders[0];
   links.push({ ...current, holder: chosen?.holder, isMatchedByOwner: chosen?.next?.isMatchedByOwner ?? false });
   current = chosen?.next?.entry;
   if (current && visited.has(lockId(current.lock)))
    return { links, isCycle: true };
  }
  return { links, isCycle: false };
 }
}
