// @generated from console/src by console/build.js. Do not edit.
import { ApiError, call } from "./api.js";
import { Dialog } from "./dialog.js";
import { describeGrant } from "./holder.js";
import { useLayoutEffect, useRef } from "./hooks.js";
import { refreshAll } from "./poll.js";
import { Fragment, h } from "./preact.js";
import { Command, Duration, Text } from "./text.js";
import { capacityOf, formatDuration, pluralize, shellOperands, shellQuote } from "./words.js";
const OWNERS_MAX = 3;
function RemainingHolders({ holders, count }) {
 if (!count)
  return null;
 const names = holders.slice(0, OWNERS_MAX).map((holder) => h(Text, { of: holder.owner }));
 const parts = count > names.length ? [...names, `${count - names.length} more`] : names;
 const separator = (index) => (!index ? "" : index < parts.length - 1 ? ", " : " and ");
 return (h(Fragment, null,
  parts.map((part, index) => [separator(index), part]),
  " still ",
  count > 1 ? "hold" : "holds",
  " ",
  holders[0]?.mode === "permits" ? "permits" : "the lock",
  ".",
  " "));
}
const isPaused = ({ semaphore }) => !!semaphore && !capacityOf(semaphore);
function Consequences({ lock, holder }) {
 const others = lock.holders.filter(({ token }) => token !== holder.token);
 const otherCount = lock.holder_count - (lock.holders.length - others.length);
 const delayMs = Math.max(holder.lock_delay_ms ?? 0, lock.delay_left_ms);
 const next = lock.waiters.find((waiter) => waiter.converts !== holder.token && !waiter.oversized);
 const { semaphore } = lock;
 const staysFull = semaphore && semaphore.used_permits - (holder.permits ?? 0) >= capacityOf(semaphore);
 const queueState = lock.waiters.some((waiter) => waiter.oversized) ? "Only oversized waiters are queued" : "The queue is empty";
 return (h("ul", null,
  h("li", null,
   h(Text, { of: holder.owner }),
   " loses ",
   holder.mode === "permits" ? describeGrant(holder, semaphore) : "the lock",
   " immediately. The client is not notified until its next request and may keep writing until then."),
  otherCount > 0 && (h("li", null,
   h(RemainingHolders, { holders: others, count: otherCount }))),
  delayMs > 0 && h("li", null,
   "The lock cannot be acquired for ",
   formatDuration(delayMs),
   " (lock delay)."),
  lock.reservations && h("li", null, "The minimum hold of an earlier holder still applies."),
  staysFull && h("li", null,
   "No permit becomes available, because the pool ",
   isPaused(lock) ? "is paused" : "has shrunk",
   "."),
  next ? (h("li", null,
   h(Text, { of: next.owner }),
   " is next in the queue.")) : (!otherCount && !delayMs && !lock.reservations && !staysFull && h("li", null,
   queueState,
   ", so the lock will be free."))));
}
export function ForceReleaseDialog({ lock, holder, onDone, onClose }) {
 const run = async (credential, reason) => {
  const request = { namespace: lock.namespace, name: lock.name, token: holder.token, reason };
  const { released } = await call("force-release", request, credential);
  return { holder, before: lock, wasReleased: released };
 };
 const ownerName = h(Text, { of: holder.owner });
 const command = (reason) => (h(Command, { subcommand: "force-release", rest: `--reason ${shellQuote(reason || "…")} ${shellOperands(lock.name, holder.token)}` }));
 return (h(Dialog, { title: h(Fragment, null,
   "Force-release ",
   h(Text, { of: lock.name }),
   ", held by ",
   ownerName,
   "?"), label: "Force release", reasonRecipient: ownerName, command: command, run: run, onDone: onDone, onClose: onClose },
  h(Consequences, { lock: lock, holder: holder })));
}
function Changes({ before, lock, fetchedAt }) {
 const earlierTokens = new Set(before.holders.map(({ token }) => token));
 const isComplete = before.holder_count === before.holders.length;
 const successors = lock.holders.filter(({ token }) => isComplete && !earlierTokens.has(token));
 const remaining = lock.holders.filter((holder) => !successors.includes(holder));
 const idleState = isPaused(lock) ? "The pool is still paused." : "It is now free.";
 return (h(Fragment, null,
  successors.slice(0, OWNERS_MAX).map((holder) => [h(Text, { of: holder.owner }), ` now holds ${describeGrant(holder, lock.semaphore)}. `]),
  successors.length > OWNERS_MAX && `${successors.length - OWNERS_MAX} more acquired it too. `,
  h(RemainingHolders, { holders: remaining, count: lock.holder_count - successors.length }),
  lock.delay_left_ms > 0 && (h(Fragment, null,
   "It cannot be acquired for another ",
   h(Duration, { ms: lock.delay_left_ms, at: fetchedAt, isCountdown: true }),
   " (lock delay).")),
  !lock.holder_count && !lock.delay_left_ms && (lock.reservations ? "A minimum hold still applies." : idleState)));
}
function Outcome({ children }) {
 const paragraph = useRef(null);
 useLayoutEffect(() => paragraph.current.focus(), []);
 return (h("p", { class: "outcome", role: "status", tabIndex: -1, ref: paragraph }, children));
}
export function ForceReleaseOutcome({ result, lock, fetchedAt }) {
 const { holder, before, wasReleased } = result;
 const predatesRelease = lock.holders.some(({ token }) => token === holder.token);
 return (h(Outcome, null,
  wasReleased ? "Released from " : "The lock was no longer held by ",
  h(Text, { of: holder.owner }),
  ". ",
  !predatesRelease && h(Changes, { before: before, lock: lock, fetchedAt: fetchedAt })));
}
export function CancelWaitDialog({ lock, owner, onDone, onClose }) {
 const total = useRef(0);
 const run = async (credential) => {
  const request = { namespace: lock.namespace, name: lock.name, owner };
  const { cancelled, denied } = await call("cancel", request, credential);
  total.current += cancelled;
  if (!denied)
   return { owner, cancelled: total.current, doneAt: performance.now() };
  refreshAll();
  const done = total.current ? `Cancelled ${pluralize(total.current, "wait")}. ` : "";
  const rest = `${pluralize(denied, "waiter")} of another principal ${denied === 1 ? "is" : "are"} still queued.`;
  throw new ApiError(403, "ACCESS_DENIED", `${done}${rest} Enter that principal's token or an admin token.`);
 };
 const count = lock.waiters.filter((waiter) => waiter.owner === owner).length;
 const isComplete = lock.waiters.length === lock.waiter_count;
 const ownerName = h(Text, { of: owner });
 const ownerFlag = `--owner${owner.startsWith("-") ? "=" : " "}${shellQuote(owner)}`;
 return (h(Dialog, { title: h(Fragment, null,
   "Cancel the ",
   count > 1 ? "waits" : "wait",
   " of ",
   ownerName,
   " for ",
   h(Text, { of: lock.name }),
   " in namespace ",
   h(Text, { of: lock.namespace }),
   "?"), label: count > 1 ? "Cancel waits" : "Cancel wait", dismissLabel: "Keep waiting", acceptsUseRole: true, command: () => h(Command, { subcommand: "cancel", rest: `${ownerFlag} ${shellOperands(lock.name)}` }), run: run, onDone: onDone, onClose: onClose },
  h("ul", null,
   count || !isComplete ? (h("li", null,
    "This removes every waiter with this owner from the queue: currently ",
    !isComplete && "at least ",
    count,
    " of ",
    pluralize(lock.waiter_count, "waiter"),
    ".")) : (h("li", { class: "warn" },
    ownerName,
    " is no longer queued.")),
   h("li", null, "A cancelled request fails with an error, and also stops waiting for its other locks."),
   h("li", null, "No holder loses the lock."))));
}
export function CancelOutcome({ result: { owner, cancelled }, lock }) {
 return (h(Outcome, null,
  cancelled ? `Cancelled ${pluralize(cancelled, "wait")} of ` : "Nothing was cancelled: ",
  h(Text, { of: owner }),
  cancelled ? "." : " was no longer queued.",
  lock.holders.some((holder) => holder.owner === owner) && " A client with this owner holds the lock."));
}
