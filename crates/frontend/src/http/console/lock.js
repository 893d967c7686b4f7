// @generated from console/src by console/build.js. Do not edit.
import { countBlocked } from "./chain.js";
import { Events } from "./events.js";
import { CancelOutcome, CancelWaitDialog, ForceReleaseDialog, ForceReleaseOutcome } from "./force.js";
import { LockHistory } from "./history.js";
import { HolderCard } from "./holder.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { formatMode, LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import { refreshAll, usePoll } from "./poll.js";
import { BlockingChain } from "./root.js";
import { href } from "./route.js";
import { InNamespace, OtherNamespaces } from "./scope.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { capacityOf, describeEndReason, formatDraining, formatPermits, formatStoredLimit, shellOperands } from "./words.js";
const POLL_MS = 3_000;
const COLLAPSED_COUNT = 10;
function NonShrinkingSection({ children }) {
 const section = useRef(null);
 useLayoutEffect(() => {
  section.current.style.minHeight = `${section.current.offsetHeight}px`;
 });
 return h("section", { ref: section }, children);
}
function ExpandableList({ of, count, children }) {
 const [isExpanded, setExpanded] = useState(false);
 const shown = isExpanded ? of : of.slice(0, COLLAPSED_COUNT);
 return (h("ol", null,
  shown.map(children),
  count > shown.length && (h("li", null, isExpanded ? `and ${count - shown.length} more` : h("button", { onClick: () => setExpanded(true) },
   "Show all ",
   count)))));
}
function Pool({ semaphore }) {
 const draining = formatDraining(semaphore);
 const used = formatPermits({ mode: "permits", permits: semaphore.used_permits }, semaphore);
 return (h("div", { class: "pool" },
  h("p", null,
   "Semaphore: ",
   h("strong", null, formatStoredLimit(semaphore))),
  h("p", null,
   used,
   " in use",
   draining && [", ", h("span", { class: "warn" }, draining)]),
  !capacityOf(semaphore) && h("p", { class: "warn" }, "No permits are granted until an admin changes the stored limit.")));
}
function Queue({ lock, fetchedAt, onCancel }) {
 const isExplained = (waiter) => waiter.mode === "permits" && lock.semaphore && !capacityOf(lock.semaphore);
 const line = (waiter) => (h("li", { key: waiter.position, class: "waiter" },
  h("span", { class: "n" },
   waiter.position,
   "."),
  h("span", null,
   h(Text, { of: waiter.owner }),
   h("small", null,
    formatMode(waiter, lock.semaphore),
    waiter.converts && " upgrading to exclusive"),
   " ",
   !!waiter.priority && h("span", { class: "badge running" },
    "priority ",
    waiter.priority)),
  h(Duration, { ms: waiter.waited_ms, at: fetchedAt }),
  h("button", { type: "button", class: "act", "data-cancel": true, onClick: () => onCancel(waiter.owner) }, "Cancel wait\u2026"),
  waiter.oversized && !isExplained(waiter) && (h("small", { class: "warn" }, "Oversized: needs more permits than a stored limit allows, so others pass it."))));
 return (h(Fragment, null,
  h("h3", null, lock.waiter_count ? `Queue (${lock.waiter_count})` : "Queue (empty)"),
  h(ExpandableList, { of: lock.waiters, count: lock.waiter_count }, line)));
}
function LockDetails({ lock, fetchedAt, isStale, contended }) {
 const [selected, select] = useState();
 const [ownerToCancel, setOwnerToCancel] = useState();
 const [result, setResult] = useState();
 const { last_lost: lost, semaphore } = lock;
 const done = (result) => {
  setResult(result);
  refreshAll();
 };
 return (h(Fragment, null,
  result &&
   ("holder" in result ? (h(ForceReleaseOutcome, { key: result.holder.token, result: result, lock: lock, fetchedAt: fetchedAt })) : (h(CancelOutcome, { key: result.doneAt, result: result, lock: lock }))),
  semaphore && h(Pool, { semaphore: semaphore }),
  h("div", { key: result && lock.holders[0]?.token },
   h(NonShrinkingSection, null,
    lock.delay_left_ms > 0 && (h("p", { class: "warn" },
     "Cannot be acquired for another ",
     h(Duration, { ms: lock.delay_left_ms, at: fetchedAt, isCountdown: true }),
     " (lock delay).")),
    !lock.holders.length && !lock.delay_left_ms && (h("p", null,
     "Not held",
     h(InNamespace, { name: lock.namespace }),
     ".",
     h(OtherNamespaces, { namespace: lock.namespace, prefix: lock.name, isExact: true }))),
    lock.reservations && (h(ExpandableList, { of: lock.reservations, count: lock.reservations.length }, (reservation) => (h("li", { key: reservation.token, class: "warn" },
     "Reserved for another ",
     h(Duration, { ms: reservation.left_ms, at: fetchedAt, isCountdown: true }),
     " (minimum hold of",
     " ",
     h(Text, { of: reservation.owner }),
     ", token ",
     reservation.token,
     ").",
     h("small", null, formatMode(reservation, semaphore)))))),
    h(ExpandableList, { of: lock.holders, count: lock.holder_count }, (holder) => (h(HolderCard, { key: holder.token, holder: holder, semaphore: semaphore, fetchedAt: fetchedAt, isStale: isStale, onForceRelease: () => select(holder) })))),
   h(NonShrinkingSection, null, countBlocked(lock) > 0 && h(BlockingChain, { start: { lock, fetchedAt }, contended: contended })),
   h(NonShrinkingSection, null,
    h(Queue, { lock: lock, fetchedAt: fetchedAt, onCancel: setOwnerToCancel })),
   lost && (h("p", { class: "dim before" },
    "Previous holder: token ",
    lost.token,
    ", ",
    describeEndReason(lost.reason),
    " ",
    h(Duration, { ms: lost.ago_ms, at: fetchedAt }),
    " ago",
    lost.note && (h("q", null,
     h(Text, { of: lost.note })))))),
  selected && h(ForceReleaseDialog, { lock: lock, holder: selected, onDone: done, onClose: () => select(undefined) }),
  ownerToCancel !== undefined && (h(CancelWaitDialog, { lock: lock, owner: ownerToCancel, onDone: done, onClose: () => setOwnerToCancel(undefined) }))));
}
export function LockPanel({ namespace, name, contended }) {
 const { data, fetchedAt, error, refresh } = usePoll("lock", { namespace, name }, POLL_MS);
 const [listed] = useState({
  lock: contended.data?.locks.find((lock) => lock.namespace === namespace && lock.name === name),
  fetchedAt: contended.fetchedAt,
 });
 const shown = data ? { lock: data, fetchedAt } : listed;
 const title = useRef(null);
 useLayoutEffect(() => title.current.focus({ preventScroll: true }), []);
 return (h("aside", { class: "panel", "aria-labelledby": "lock" },
  h("header", null,
   h("h2", { id: "lock", tabIndex: -1, ref: title },
    h(LockName, { lock: { namespace, name } })),
   h("a", { class: "close", href: href({ lock: "" }), "aria-label": "Close" }, "\u00D7")),
  h(StaleNotice, { fetchedAt: shown.lock ? shown.fetchedAt : 0, error: error }),
  shown.lock ? (h(LockDetails, { lock: shown.lock, fetchedAt: shown.fetchedAt, isStale: !!error, contended: contended })) : (h(Placeholder, { error: error })),
  shown.lock && h(LockHistory, { namespace: namespace, name: name, hasStoredLimit: !!shown.lock.semaphore }),
  shown.lock && h(Events, { namespace: namespace, name: name, onEvent: refresh }),
  h(Command, { subcommand: "get", rest: shellOperands(name) })));
}
