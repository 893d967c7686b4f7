const SETTLED_MS = 10_000;
const SAME_OWNER_MAX = 20;
export const lockId = ({ namespace, name }) => `${namespace}\n${name}`;
function partyKey(lease, actor) {
 return lease ? `${lease}\n${actor ?? ""}` : "";
}
export class WaitGraph {
 byParty = new Map();
 byOwner = new Map();
 constructor(pages) {
  const seen = new Set();
  for (const { locks, at } of pages) {
   for (const lock of locks) {
    if (!seen.has(lockId(lock)))
     for (const waiter of lock.waiters)
      this.add({ lock, at, waiter });
    seen.add(lockId(lock));
   }
  }
 }
 add(entry) {
  const { lease, actor, owner } = entry.waiter;
  const key = partyKey(lease, actor);
  if (key && !this.byParty.has(key))
   this.byParty.set(key, entry);
  const entries = this.byOwner.get(owner);
  if (!entries)
   this.byOwner.set(owner, [entry]);
  else if (entries.length < SAME_OWNER_MAX)
   entries.push(entry);
 }
 next(holder, visited) {
  const exact = this.byParty.get(partyKey(holder.lease, holder.actor));
  const isSettled = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > SETTLED_MS;
  if (exact && (isSettled || !visited.has(lockId(exact.lock))))
   return { entry: exact, isMatchedByOwner: false };
  const isOtherActor = (waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
  const entry = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !visited.has(lockId(lock)) && !isOtherActor(waiter));
  return entry && { entry, isMatchedByOwner: !holder.actor || entry.waiter.actor !== holder.actor };
 }
 chain(start) {
  const links = [];
  const visited = new Set();
  let at = start;
  while (at) {
   visited.add(lockId(at.lock));
   const holders = at.lock.holders.map((holder) => ({ holder, next: this.next(holder, visited) }));
   const chosen = holders.find(({ next }) => next) ?? holders[0];
   links.push({ ...at, holder: chosen?.holder, isMatchedByOwner: chosen?.next?.isMatchedByOwner ?? false });
   at = chosen?.next?.entry;
   if (at && visited.has(lockId(at.lock)))
    return { links, isCycle: true };
  }
  return { links, isCycle: false };
 }
}
