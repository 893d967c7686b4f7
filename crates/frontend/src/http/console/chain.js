const SETTLED_MS = 10_000;
const SAME_OWNER_MAX = 20;
export const lockId = ({ namespace, name }) => `${namespace}\n${name}`;
function party(lease, actor) {
 return lease ? `${lease}\n${actor ?? ""}` : "";
}
export class Waits {
 byParty = new Map();
 byOwner = new Map();
 constructor(answers) {
  const seen = new Set();
  for (const { locks, at } of answers) {
   for (const lock of locks) {
    if (!seen.has(lockId(lock)))
     for (const waiter of lock.waiters)
      this.add({ lock, at, waiter });
    seen.add(lockId(lock));
   }
  }
 }
 add(place) {
  const { lease, actor, owner } = place.waiter;
  const key = party(lease, actor);
  if (key && !this.byParty.has(key))
   this.byParty.set(key, place);
  const same = this.byOwner.get(owner);
  if (!same)
   this.byOwner.set(owner, [place]);
  else if (same.length < SAME_OWNER_MAX)
   same.push(place);
 }
 next(holder, passed) {
  const exact = this.byParty.get(party(holder.lease, holder.actor));
  const isSettled = exact && Math.min(exact.waiter.waited_ms, holder.held_ms) > SETTLED_MS;
  if (exact && (isSettled || !passed.has(lockId(exact.lock))))
   return { place: exact, isByName: false };
  const isOther = (waiter) => waiter.actor && holder.actor && waiter.actor !== holder.actor;
  const place = this.byOwner.get(holder.owner)?.find(({ lock, waiter }) => !passed.has(lockId(lock)) && !isOther(waiter));
  return place && { place, isByName: !holder.actor || place.waiter.actor !== holder.actor };
 }
 chain(start) {
  const links = [];
  const passed = new Set();
  let at = start;
  while (at) {
   passed.add(lockId(at.lock));
   const holders = at.lock.holders.map((holder) => ({ holder, next: this.next(holder, passed) }));
   const held = holders.find(({ next }) => next) ?? holders[0];
   links.push({ ...at, holder: held?.holder, isByName: held?.next?.isByName ?? false });
   at = held?.next?.place;
   if (at && passed.has(lockId(at.lock)))
    return { links, isCircle: true };
  }
  return { links, isCircle: false };
 }
}
