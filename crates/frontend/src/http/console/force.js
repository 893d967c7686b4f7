// @generated from console/src by console/build.js. Do not edit.
import { call } from "./api.js";
import { Dialog } from "./dialog.js";
import { describeGrant } from "./holder.js";
import { useLayoutEffect, useRef } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { Command, Duration, Text } from "./text.js";
import { formatDuration, shellOperands, shellQuote } from "./words.js";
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
function Consequences({ lock, holder }) {
 const others = lock.holders.filter(({ token }) => token !== holder.token);
 const otherCount = lock.holder_count - (lock.holders.length - others.length);
 const delayMs = Math.max(holder.lock_delay_ms ?? 0, lock.delay_left_ms);
 const next = lock.waiters.find((waiter) => waiter.converts !== holder.token);
 return (h("ul", null,
  h("li", null,
   h(Text, { of: holder.owner }),
   " loses ",
   holder.mode === "permits" ? describeGrant(holder) : "the lock",
   " immediately. The client is not notified until its next request and may keep writing until then."),
  otherCount > 0 && (h("li", null,
   h(RemainingHolders, { holders: others, count: otherCount }))),
  delayMs > 0 && h("li", null,
   "The lock cannot be acquired for ",
   formatDuration(delayMs),
   " (lock delay)."),
  lock.reservations && h("li", null, "The minimum hold of an earlier holder still applies."),
  next ? (h("li", null,
   h(Text, { of: next.owner }),
   " is next in the queue.")) : (!otherCount && !delayMs && !lock.reservations && h("li", null, "The queue is empty, so the lock will be free."))));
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
 return (h(Fragment, null,
  successors.slice(0, OWNERS_MAX).map((holder) => [h(Text, { of: holder.owner }), ` now holds ${describeGrant(holder)}. `]),
  successors.length > OWNERS_MAX && `${successors.length - OWNERS_MAX} more acquired it too. `,
  h(RemainingHolders, { holders: remaining, count: lock.holder_count - successors.length }),
  lock.delay_left_ms > 0 && (h(Fragment, null,
   "It cannot be acquired for another ",
   h(Duration, { ms: lock.delay_left_ms, at: fetchedAt, isCountdown: true }),
   " (lock delay).")),
  !lock.holder_count && !lock.delay_left_ms && (lock.reservations ? "A minimum hold still applies." : "It is now free.")));
}
export function ForceReleaseOutcome({ result, lock, fetchedAt }) {
 const { holder, before, wasReleased } = result;
 const paragraph = useRef(null);
 useLayoutEffect(() => paragraph.current.focus(), []);
 const predatesRelease = lock.holders.some(({ token }) => token === holder.token);
 return (h("p", { class: "outcome", role: "status", tabIndex: -1, ref: paragraph },
  wasReleased ? "Released from " : "The lock was no longer held by ",
  h(Text, { of: holder.owner }),
  ". ",
  !predatesRelease && h(Changes, { before: before, lock: lock, fetchedAt: fetchedAt })));
}
