// @generated from console/src by console/build.js. Do not edit.
import { lockId, WaitGraph } from "./chain.js";
import { useMemo } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { href, isAllNamespaces, namespaceFilter, namespacesOf, navigate, pageTokens, route } from "./route.js";
import { InNamespace, OtherNamespaces } from "./scope.js";
import { useStableRows } from "./steady.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { capacityOf, formatDraining, formatPermits, formatSlots, formatStoredLimit, shellOperands, slotsOf } from "./words.js";
export const PAGE_SIZE = 100;
const POLL_MS = 3_000;
export function formatMode(request, semaphore) {
 if (request.mode !== "permits")
  return request.mode === "exclusive" ? "" : ` ${request.mode}`;
 const slots = slotsOf(request);
 return ` ${formatPermits(request, semaphore)}${slots.length ? `, ${formatSlots(slots)}` : ""}`;
}
function StoredLimit({ semaphore }) {
 const draining = formatDraining(semaphore);
 return (h("small", { class: "line pool" },
  h("span", { class: capacityOf(semaphore) ? "" : "warn" }, formatStoredLimit(semaphore)),
  draining && [", ", h("span", { class: "warn" }, draining)]));
}
export const longestWait = (lock) => Math.max(0, ...lock.waiters.map((waiter) => waiter.waited_ms));
function HeldBy({ lock, fetchedAt }) {
 const first = lock.holders[0];
 if (first) {
  const others = lock.holder_count - 1;
  const { semaphore } = lock;
  const shared = semaphore ? formatPermits({ ...first, permits: semaphore.used_permits }, semaphore) : `${first.limit} permits`;
  return (h(Fragment, null,
   h(Text, { of: first.owner }),
   others > 0 && h("small", null,
    " and ",
    others,
    " more"),
   h("small", { class: "line" }, others > 0 && first.mode === "permits" ? `sharing ${shared}` : formatMode(first, semaphore))));
 }
 const reservedMs = lock.reservations?.[0]?.left_ms ?? 0;
 const leftMs = Math.max(lock.delay_left_ms, reservedMs);
 if (!leftMs)
  return h("small", null, "not held");
 return (h("small", null,
  leftMs === reservedMs ? "minimum hold" : "lock delay",
  ", ",
  h(Duration, { ms: leftMs, at: fetchedAt, isCountdown: true }),
  " left"));
}
export function LockName({ lock }) {
 return (h(Fragment, null,
  isAllNamespaces(route.value) && (h("small", { class: "tag" },
   h(Text, { of: lock.namespace }))),
  " ",
  h(Text, { of: lock.name })));
}
function LockRow({ lock, fetchedAt, isRemoved, isFirst, root }) {
 const isOpen = route.value.lock === lock.name && route.value.namespace === lock.namespace;
 const link = href({ namespace: lock.namespace, lock: lock.name });
 const open = (event) => {
  if (getSelection()?.isCollapsed && !event.target.closest("a"))
   location.hash = link;
 };
 return (h("tr", { class: isRemoved ? "gone" : "", "aria-current": isOpen, onClick: open },
  h("th", { scope: "row" },
   h("a", { href: link, "data-row": true, tabIndex: isOpen || isFirst ? 0 : -1 },
    h(LockName, { lock: lock }))),
  h("td", { class: "by" },
   h(HeldBy, { lock: lock, fetchedAt: fetchedAt }),
   lock.semaphore && h(StoredLimit, { semaphore: lock.semaphore }),
   root && (h("small", { class: "line root" },
    "blocked by ",
    h(Text, { of: root.owner })))),
  h("td", { class: "n for" }, lock.holders[0] && h(Duration, { ms: lock.holders[0].held_ms, at: fetchedAt })),
  h("td", { class: "n count" }, lock.waiter_count || ""),
  h("td", { class: "n wait" }, isRemoved ? "cleared" : lock.waiter_count > 0 && h(Duration, { ms: longestWait(lock), at: fetchedAt }))));
}
export function LockList({ contended }) {
 const current = route.use();
 const { view, find } = current;
 const isContendedView = view === "waits";
 const isAll = isAllNamespaces(current);
 const token = pageTokens(current).at(-1);
 const usesSharedPoll = isContendedView && !find && !token;
 const request = {
  ...namespacesOf(current),
  prefix: find,
  longest_wait_first: isContendedView,
  page_size: PAGE_SIZE,
  page_token: token ?? "",
 };
 const ownPoll = usePoll("locks", usesSharedPoll ? undefined : request, POLL_MS);
 const { data, fetchedAt, queryKey, error } = usesSharedPoll ? contended : ownPoll;
 const { rows, isOutOfOrder, sort, interactionHandlers } = useStableRows(data?.locks ?? [], lockId, queryKey);
 const waits = useMemo(() => new WaitGraph([{ locks: contended.data?.locks ?? [], fetchedAt: contended.fetchedAt }]), [contended.data]);
 const root = (lock) => {
  const { links } = waits.chain({ lock, fetchedAt });
  return links.length > 1 ? links.at(-1).holder : undefined;
 };
 const order = isContendedView ? `--longest-wait --limit ${PAGE_SIZE}` : isAll && "--all";
 const rest = [isAll && "-A", order, find && shellOperands(find)].filter(Boolean).join(" ");
 return (h("section", { class: "list", "aria-label": isContendedView ? "Contended locks" : "All locks" },
  h("header", null,
   h("h2", null, isContendedView ? "Contended locks, longest wait first" : "All locks, by name"),
   h(StaleNotice, { fetchedAt: fetchedAt, error: error }),
   h("button", { type: "button", class: isOutOfOrder ? "sort" : "sort none", onClick: sort }, "Re-sort")),
  h("table", { ...interactionHandlers, class: "locks" },
   h("thead", null,
    h("tr", null,
     h("th", { scope: "col" }, "Lock"),
     h("th", { scope: "col" }, "Held by"),
     h("th", { scope: "col", class: "n for" }, "Held for"),
     h("th", { scope: "col", class: "n" }, "Waiters"),
     h("th", { scope: "col", class: "n wait" }, "Longest wait"))),
   h("tbody", null, rows.map(({ item, isRemoved }, index) => (h(LockRow, { key: lockId(item), lock: item, fetchedAt: fetchedAt, isRemoved: isRemoved, isFirst: !index, root: isRemoved ? undefined : root(item) }))))),
  !rows.length && h(EmptyList, { isLoaded: !!data, isContendedView: isContendedView, find: find, error: error }),
  data && find && !data.locks.some((lock) => lock.name === find) && (h("p", { class: "note others" },
   h("a", { href: href({ lock: find }) },
    "Open the lock named exactly ",
    h(Text, { of: find })))),
  h(Pagination, { next: data?.next_page_token }),
  h(Command, { subcommand: "ls", rest: rest, isClusterWide: isAll })));
}
export function Pagination({ next }) {
 const pages = pageTokens(route.use());
 const onChange = (tokens) => navigate({ pages: tokens.join(",") });
 if (!pages.length && !next)
  return null;
 return (h("nav", { class: "pages", "aria-label": "Pages" },
  h("button", { type: "button", disabled: !pages.length, onClick: () => onChange(pages.slice(0, -1)) }, "Previous"),
  h("span", null,
   "Page ",
   pages.length + 1),
  h("button", { type: "button", disabled: !next && next !== undefined, onClick: () => next && onChange([...pages, next]) }, "Next")));
}
function EmptyList({ isLoaded, isContendedView, find, error, }) {
 if (!isLoaded)
  return h(Placeholder, { error: error });
 const namespace = namespaceFilter(route.value);
 const qualifier = find ? " with this prefix" : "";
 return (h("p", { class: "empty" },
  isContendedView ? `No contended locks${qualifier}` : `No locks${qualifier} have holders or waiters`,
  h(InNamespace, null),
  ".",
  namespace && h(OtherNamespaces, { namespace: namespace, prefix: find, isContendedOnly: isContendedView }),
  isContendedView && h("a", { href: href({ view: "locks" }) }, "Show all locks")));
}
