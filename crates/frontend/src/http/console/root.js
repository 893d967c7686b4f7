import { lockId, Waits } from "./chain.js";
import { Events } from "./events.js";
import { useMemo } from "./hooks.js";
import { LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import { href, isAllNamespaces, route } from "./route.js";
import { useChain } from "./search.js";
import { useSteady } from "./steady.js";
import { Span, Text } from "./text.js";
import { counted } from "./words.js";
const ROOTS_MAX = 10;
function Holds({ link: { lock, holder }, isOpen }) {
 const name = h(LockName, { lock: lock });
 return (h(Fragment, null,
  holder ? "holds" : "on",
  " ",
  isOpen ? name : h("a", { href: href({ namespace: lock.namespace, lock: lock.name }) }, name)));
}
export function ChainOf({ start, top }) {
 const { links, isCircle, isAll } = useChain(start, top);
 const [first] = start.lock.waiters;
 const count = start.lock.waiter_count;
 return (h(Fragment, null,
  h("h3", null, "Blocking chain"),
  h("ol", { class: "chain" },
   h("li", null,
    first && h(Text, { of: first.owner }),
    h("small", null, count > 1 ? ` and ${count - 1} more are blocked by` : " is blocked by")),
   links.map((link, index) => {
    const isRoot = index === links.length - 1 && !isCircle;
    return (h("li", { key: lockId(link.lock), class: isRoot ? "at-root" : "" },
     link.holder ? h(Text, { of: link.holder.owner }) : link.lock.delay_left_ms ? "a lock delay" : "the queue",
     isRoot && link.holder && h("mark", null, "root blocker"),
     " ",
     h("small", null,
      h(Holds, { link: link, isOpen: !index }),
      isRoot && link.holder && (h(Fragment, null,
       " for ",
       h(Span, { ms: link.holder.held_ms, at: link.at }))),
      !isRoot && (link.isByName ? "; a client with the same owner name is blocked by" : " and is blocked by"))));
   })),
  isCircle && h("p", { class: "bad" }, "Deadlock. Force-release one of these locks to break it."),
  isAll === undefined && h("p", { class: "dim" }, "Checking the remaining locks\u2026"),
  isAll === false && h("p", { class: "dim" }, "Based on the 20,000 longest waits.")));
}
export function Roots({ top }) {
 const shown = route.use();
 const roots = useMemo(() => {
  const pages = [{ locks: top.data?.locks ?? [], at: top.at }];
  const waits = new Waits(pages);
  const found = new Map();
  for (const lock of pages[0].locks) {
   const link = waits.chain({ lock, at: top.at }).links.at(-1);
   if (!link.holder)
    continue;
   const root = found.get(link.holder.token) ?? { link, waiting: 0 };
   root.waiting += lock.waiter_count;
   found.set(link.holder.token, root);
  }
  return [...found.values()].sort((one, other) => other.waiting - one.waiting).slice(0, ROOTS_MAX);
 }, [top.data]);
 const { rows, reading } = useSteady(roots, ({ link }) => link.holder.token, top.of);
 return (h("aside", { class: "panel roots", "aria-labelledby": "roots" },
  h("h2", { id: "roots" }, rows.length || !top.data ? "Top blockers" : "Nothing is blocked"),
  h("ol", { class: "chain", ...reading }, rows.map(({ item: { link, waiting }, isGone }) => (h("li", { key: link.holder.token, class: isGone ? "at-root gone" : "at-root" },
   h("span", null,
    h(Text, { of: link.holder.owner }),
    " ",
    h("small", null,
     h(Holds, { link: link }))),
   h("small", null, counted(waiting, "waiter")))))),
  h("p", { class: "dim" },
   "Open a lock to see its queue and history, or to force-release it. ",
   h("span", { class: "of-keys" }, "Press ? for keyboard shortcuts.")),
  top.data && !isAllNamespaces(shown) && h(Events, { namespace: shown.namespace, prefix: shown.find })));
}
