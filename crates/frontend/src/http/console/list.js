import { lockId, Waits } from "./chain.js";
import { useMemo, useState } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { go, href, isAllNamespaces, namespacesOf, route } from "./route.js";
import { useSteady } from "./steady.js";
import { Age, Command, NoAnswer, Span, Text } from "./text.js";
import { operands } from "./words.js";
export const PAGE_SIZE = 100;
const POLL_MS = 3_000;
export function modeText({ mode, permits, limit }) {
 return mode === "exclusive" ? "" : mode === "permits" ? ` ${permits} of ${limit} permits` : ` ${mode}`;
}
export const longestWait = (lock) => Math.max(0, ...lock.waiters.map((waiter) => waiter.waited_ms));
function HeldBy({ lock, at }) {
 const first = lock.holders[0];
 if (first) {
  const others = lock.holder_count - 1;
  return (h(Fragment, null,
   h(Text, { of: first.owner }),
   h("small", null,
    modeText(first),
    others > 0 && ` and ${others} more`)));
 }
 if (!lock.delay_left_ms)
  return h("small", null, "not held");
 return (h("small", null,
  "lock delay, ",
  h(Span, { ms: lock.delay_left_ms, at: at, isLeft: true }),
  " left"));
}
export function LockName({ lock }) {
 return (h(Fragment, null,
  isAllNamespaces(route.value) && (h("small", { class: "tag" },
   h(Text, { of: lock.namespace }))),
  h(Text, { of: lock.name })));
}
function LockRow({ lock, at, isGone, isFirst, root }) {
 const isOpen = route.value.lock === lock.name && route.value.namespace === lock.namespace;
 const link = href({ namespace: lock.namespace, lock: lock.name });
 const open = (event) => {
  if (getSelection()?.isCollapsed && !event.target.closest("a"))
   location.hash = link;
 };
 return (h("tr", { class: isGone ? "gone" : "", "aria-current": isOpen, onClick: open },
  h("th", { scope: "row" },
   h("a", { href: link, "data-row": true, tabIndex: isOpen || isFirst ? 0 : -1 },
    h(LockName, { lock: lock }))),
  h("td", { class: "by" },
   h(HeldBy, { lock: lock, at: at })),
  h("td", { class: "n for" }, lock.holders[0] && h(Span, { ms: lock.holders[0].held_ms, at: at })),
  h("td", { class: "n count" }, lock.waiter_count || ""),
  h("td", { class: "n wait" }, isGone ? "cleared" : lock.waiter_count > 0 && h(Span, { ms: longestWait(lock), at: at })),
  h("td", { class: "root" }, root && h(Text, { of: root.owner }))));
}
export function List({ top }) {
 const shown = route.use();
 const { view, find } = shown;
 const isWaits = view === "waits";
 const isAll = isAllNamespaces(shown);
 const [pages, setPages] = useState([]);
 const token = pages.at(-1);
 const isTop = isWaits && !find && !token;
 const wanted = { ...namespacesOf(shown), prefix: find, longest_wait_first: isWaits, page_size: PAGE_SIZE, page_token: token ?? "" };
 const own = usePoll("locks", isTop ? undefined : wanted, POLL_MS);
 const { data, at, of, error } = isTop ? top : own;
 const { rows, hasMoved, sort, reading } = useSteady(data?.locks ?? [], lockId, of);
 const waits = useMemo(() => new Waits([{ locks: top.data?.locks ?? [], at: top.at }]), [top.data]);
 const root = (lock) => {
  const { links } = waits.chain({ lock, at });
  return links.length > 1 ? links.at(-1).holder : undefined;
 };
 const flag = isAll ? "--all-namespaces" : "--longest-wait";
 const rest = isWaits ? `${flag} --limit ${PAGE_SIZE}${find && ` ${operands(find)}`}` : find && operands(find);
 return (h("section", { class: "list", "aria-label": isWaits ? "Contended locks" : "All locks" },
  h("header", null,
   h("h2", null, isWaits ? "Contended locks, longest wait first" : "All locks, by name"),
   h(Age, { at: at, error: error }),
   h("button", { type: "button", class: hasMoved ? "sort" : "sort none", onClick: sort }, "Re-sort"),
   isWaits && (h("label", { class: "scope" },
    h("input", { type: "checkbox", checked: isAll, onChange: () => go({ scope: isAll ? "" : "all" }) }),
    " All namespaces"))),
  h("table", { ...reading, class: isAll ? "locks all" : "locks" },
   h("thead", null,
    h("tr", null,
     h("th", { scope: "col" }, "Lock"),
     h("th", { scope: "col" }, "Held by"),
     h("th", { scope: "col", class: "n for" }, "Held for"),
     h("th", { scope: "col", class: "n" }, "Waiters"),
     h("th", { scope: "col", class: "n wait" }, "Longest wait"),
     h("th", { scope: "col", class: "root" }, "Blocked by"))),
   h("tbody", null, rows.map(({ item, isGone }, index) => (h(LockRow, { key: lockId(item), lock: item, at: at, isGone: isGone, isFirst: !index, root: isGone ? undefined : root(item) }))))),
  !rows.length && h(Empty, { isAnswered: !!data, isWaits: isWaits, find: find, error: error }),
  h(Pages, { pages: pages, next: data?.next_page_token, onTurn: setPages }),
  h(Command, { verb: "ls", rest: rest, isClusterWide: isAll })));
}
export function Pages({ pages, next, onTurn }) {
 if (!pages.length && !next)
  return null;
 return (h("nav", { class: "pages", "aria-label": "Pages" },
  h("button", { type: "button", disabled: !pages.length, onClick: () => onTurn(pages.slice(0, -1)) }, "Previous"),
  h("span", null,
   "Page ",
   pages.length + 1),
  h("button", { type: "button", disabled: !next && next !== undefined, onClick: () => next && onTurn([...pages, next]) }, "Next")));
}
function Empty({ isAnswered, isWaits, find, error }) {
 if (!isAnswered)
  return h(NoAnswer, { error: error });
 const which = find ? " with this prefix" : "";
 return (h("p", { class: "empty" },
  isWaits ? `No contended locks${which}.` : `No locks${which} have holders or waiters.`,
  isWaits && h("a", { href: href({ view: "locks" }) }, "Show all locks"),
  find && (h(Fragment, null,
   " ",
   "Press Enter to open the lock ",
   h(Text, { of: find }),
   "."))));
}
