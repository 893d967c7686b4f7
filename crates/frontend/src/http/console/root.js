// @generated from console/src by console/build.js. Do not edit.
import { countBlocked, lockId, WaitGraph } from "./chain.js";
import { Events } from "./events.js";
import { useMemo } from "./hooks.js";
import { LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import { href, isAllNamespaces, route } from "./route.js";
import { useChain } from "./search.js";
import { useStableRows } from "./steady.js";
import { Duration, Text } from "./text.js";
import { pluralize } from "./words.js";
const ROOTS_MAX = 10;
function HeldLock({ link: { lock, holder }, isOpen }) {
 const name = h(LockName, { lock: lock });
 return (h(Fragment, null,
  holder ? "holds" : "on",
  " ",
  isOpen ? name : h("a", { href: href({ namespace: lock.namespace, lock: lock.name }) }, name)));
}
export function BlockingChain({ start, contended }) {
 const { links, isCycle, isComplete } = useChain(start, contended);
 const first = start.lock.waiters.find((waiter) => !waiter.oversized);
 const count = countBlocked(start.lock);
 return (h(Fragment, null,
  h("h3", null, "Blocking chain"),
  h("ol", { class: "chain" },
   h("li", null,
    first && h(Text, { of: first.owner }),
    h("small", null, count > 1 ? ` and ${count - 1} more are blocked by` : " is blocked by")),
   links.map((link, index) => {
    const isRoot = index === links.length - 1 && !isCycle;
    return (h("li", { key: lockId(link.lock), class: isRoot ? "at-root" : "" },
     link.holder ? (h(Text, { of: link.holder.owner })) : link.lock.delay_left_ms ? ("a lock delay") : link.lock.reservations ? ("a minimum hold") : ("the queue"),
     isRoot && link.holder && h("mark", null, "root blocker"),
     " ",
     h("small", null,
      h(HeldLock, { link: link, isOpen: !index }),
      isRoot && link.holder && (h(Fragment, null,
       " for ",
       h(Duration, { ms: link.holder.held_ms, at: link.fetchedAt }))),
      !isRoot && (link.isMatchedByOwner ? "; a client with the same owner name is blocked by" : " and is blocked by"))));
   })),
  isCycle && h("p", { class: "bad" }, "Deadlock. Force-release one of these locks to break it."),
  isComplete === undefined && h("p", { class: "dim" }, "Checking the remaining locks\u2026"),
  isComplete === false && h("p", { class: "dim" }, "Based on the 20,000 longest waits.")));
}
export function TopBlockers({ contended }) {
 const current = route.use();
 const roots = useMemo(() => {
  const pages = [{ locks: contended.data?.locks ?? [], fetchedAt: contended.fetchedAt }];
  const waits = new WaitGraph(pages);
  const found = new Map();
  for (const lock of pages[0].locks) {
   const link = waits.chain({ lock, fetchedAt: contended.fetchedAt }).links.at(-1);
   const blocked = countBlocked(lock);
   if (!link.holder || !blocked)
    continue;
   const root = found.get(link.holder.token) ?? { link, waiting: 0 };
   root.waiting += blocked;
   found.set(link.holder.token, root);
  }
  return [...found.values()].sort((one, other) => other.waiting - one.waiting).slice(0, ROOTS_MAX);
 }, [contended.data]);
 const { rows, interactionHandlers } = useStableRows(roots, ({ link }) => link.holder.token, contended.queryKey);
 const subject = contended.data?.locks.length ? "No holder blocks a waiter" : "Nothing is blocked";
 const emptyTitle = isAllNamespaces(current) ? subject : `${subject} in this namespace`;
 return (h("aside", { class: "panel roots", "aria-labelledby": "roots" },
  h("h2", { id: "roots" }, rows.length || !contended.data ? "Top blockers" : emptyTitle),
  h("ol", { class: "chain", ...interactionHandlers }, rows.map(({ item: { link, waiting }, isRemoved }) => (h("li", { key: link.holder.token, class: isRemoved ? "at-root gone" : "at-root" },
   h("span", null,
    h(Text, { of: link.holder.owner }),
    " ",
    h("small", null,
     h(HeldLock, { link: link }))),
   h("small", null, pluralize(waiting, "waiter")))))),
  h("p", { class: "dim" },
   "Open a lock to see its queue and history, or to force-release it. ",
   h("span", { class: "of-keys" }, "Press ? for keyboard shortcuts.")),
  contended.data && !isAllNamespaces(current) && h(Events, { namespace: current.namespace, prefix: current.find })));
}
