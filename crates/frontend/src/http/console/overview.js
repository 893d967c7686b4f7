// @generated from console/src by console/build.js. Do not edit.
import { call } from "./api.js";
import { Card, Columns, LockLink, MissingNodes } from "./card.js";
import { lockId } from "./chain.js";
import { longestWait } from "./list.js";
import { h } from "./preact.js";
import { usePoll } from "./poll.js";
import { namespacesOf, route } from "./route.js";
import { InNamespace } from "./scope.js";
import { useStableRows } from "./steady.js";
import { Duration, Text } from "./text.js";
import { TopTable, useTop } from "./top.js";
import { TrackedCard, useTracked } from "./tracked.js";
import { TrendCharts } from "./trends.js";
import { formatNumber, pluralize } from "./words.js";
const ROWS = 5;
const HELD_PAGE_SIZE = 1_000;
const HELD_POLL_MS = 10_000;
function ContendedCard({ contended, top }) {
 const queued = new Map(contended.data?.locks.map((lock) => [lockId(lock), lock]));
 const recent = new Map(top?.contended_locks.map((entry) => [lockId(entry), entry]));
 const locks = [...new Map([...queued, ...recent]).values()].slice(0, ROWS);
 const { rows, interactionHandlers } = useStableRows(locks, lockId, contended.queryKey);
 const waiters = [...queued.values()].reduce((sum, lock) => sum + lock.waiter_count, 0);
 const summary = contended.data?.next_page_token
  ? `waiters on more than ${queued.size} locks`
  : `${pluralize(waiters, "waiter")} on ${pluralize(queued.size, "lock")}`;
 const row = (key) => {
  const [lock, calls] = [queued.get(lockId(key)), recent.get(lockId(key))?.contended];
  return (h("tr", { key: lockId(key) },
   h("th", { scope: "row" },
    h(LockLink, { lock: key })),
   h("td", { class: lock ? "n" : "n dim", "data-label": "Waiters" }, lock?.waiter_count ?? 0),
   h("td", { class: lock ? "n" : "n dim", "data-label": "Longest wait" }, lock ? h(Duration, { ms: longestWait(lock), at: contended.fetchedAt }) : "–"),
   h("td", { class: calls ? "n" : "n dim", "data-label": "Last minute", title: "Failed try-locks and requests that had to queue" }, calls ? `${formatNumber(calls)}×` : "–")));
 };
 return (h(Card, { title: "Contended locks", poll: contended, summary: waiters ? h("b", { class: "warn" }, summary) : "no waiters", more: waiters ? "waits" : "top" }, rows.length ? (h("table", { class: "stacked", ...interactionHandlers },
  h(Columns, { text: ["Lock"], numeric: ["Waiters", "Longest wait", "Last minute"] }),
  h("tbody", null, rows.slice(0, ROWS).map(({ item }) => row(item))))) : (h("p", { class: "empty" },
  "No locks are contended",
  h(InNamespace, null),
  "."))));
}
const acquiredAt = (lock) => lock.fetchedAt - lock.held_ms;
function oldestHolders(locks, fetchedAt) {
 const oldest = ({ namespace, name, holders }) => holders.slice(0, 1).map((holder) => ({ ...holder, namespace, name, fetchedAt }));
 return locks.flatMap(oldest);
}
async function scanLongestHeld(path, body, credential, signal) {
 const result = { locks: [], heldCount: 0 };
 for (let token = ""; token !== null;) {
  const page = await call(path, { ...body, page_token: token }, credential, signal);
  const held = oldestHolders(page.locks, performance.now());
  result.heldCount += held.length;
  result.locks = [...result.locks, ...held].sort((a, b) => acquiredAt(a) - acquiredAt(b)).slice(0, ROWS);
  token = page.next_page_token || null;
 }
 return result;
}
function LongestHeldCard({ contended, tracked }) {
 const listed = usePoll("locks", { ...namespacesOf(route.use()), page_size: HELD_PAGE_SIZE }, HELD_POLL_MS, { load: scanLongestHeld });
 const trackedHeld = (tracked.data?.locks ?? []).filter((lock) => lock.holders).map((lock) => ({ ...lock, fetchedAt: tracked.fetchedAt }));
 const tooLong = new Set(trackedHeld.filter((lock) => lock.held_too_long).map(lockId));
 const contendedHeld = oldestHolders(contended.data?.locks ?? [], contended.fetchedAt);
 const candidates = [...(listed.data?.locks ?? []), ...contendedHeld, ...trackedHeld].sort((a, b) => a.fetchedAt - b.fetchedAt);
 const isTooLong = (lock) => tooLong.has(lockId(lock));
 const held = [...new Map(candidates.map((lock) => [lockId(lock), lock])).values()];
 held.sort((a, b) => +isTooLong(b) - +isTooLong(a) || acquiredAt(a) - acquiredAt(b));
 const { rows, interactionHandlers } = useStableRows(held.slice(0, ROWS), lockId, listed.queryKey);
 const heldCount = Math.max(listed.data?.heldCount ?? 0, held.length);
 const summary = tooLong.size ? h("b", { class: "bad" },
  tooLong.size,
  " held too long") : `${pluralize(heldCount, "lock")} held`;
 return (h(Card, { title: "Longest held", poll: listed, summary: summary, more: "locks" }, rows.length ? (h("table", { class: "stacked", ...interactionHandlers },
  h(Columns, { text: ["Lock", "Held by"], numeric: ["Held for"] }),
  h("tbody", null, rows.slice(0, ROWS).map(({ item: lock, isRemoved }) => (h("tr", { key: lockId(lock), class: isRemoved ? "gone" : "" },
   h("th", { scope: "row" },
    h(LockLink, { lock: lock }),
    " ",
    isTooLong(lock) && h("span", { class: "badge bad" }, "too long")),
   h("td", null,
    h(Text, { of: lock.owner })),
   h("td", { class: isTooLong(lock) ? "n bad" : "n" },
    h(Duration, { ms: lock.held_ms, at: lock.fetchedAt })))))))) : (h("p", { class: "empty" },
  "No locks are held",
  h(InNamespace, null),
  "."))));
}
export function Overview({ contended }) {
 const top = useTop();
 const tracked = useTracked(5);
 const limited = top.data?.principals.filter((principal) => principal.rate_limited).length;
 const summary = ["last minute", !!limited && h("b", { class: "warn" },
   " \u00B7 ",
   pluralize(limited, "principal"),
   " rate-limited")];
 return (h("section", { class: "list", "aria-label": "Overview" },
  h("div", { class: "cards" },
   h(ContendedCard, { contended: contended, top: top.data }),
   h(LongestHeldCard, { contended: contended, tracked: tracked }),
   h(TrackedCard, { tracked: tracked, limit: ROWS }),
   h(Card, { title: "Load", poll: top, summary: summary, more: "top" },
    top.data?.namespaces.length ? (h("div", { class: "pair" },
     h(TopTable, { kind: "Namespace", entries: top.data.namespaces.slice(0, ROWS), counters: ["calls"] }),
     h(TopTable, { kind: "Principal", entries: top.data.principals.slice(0, ROWS), counters: ["calls"] }))) : (h("p", { class: "empty" }, "No calls in the last minute.")),
    h(MissingNodes, { nodes: top.data?.missing_nodes }))),
  h(TrendCharts, null)));
}
