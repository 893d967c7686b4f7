// @generated from console/src by console/build.js. Do not edit.
import { h } from "./preact.js";
import { Details, Duration, Text } from "./text.js";
import { formatDuration, formatPermits, formatRanges, formatSlots, slotsOf } from "./words.js";
export function describeGrant(holder, semaphore) {
 const { mode } = holder;
 if (mode === "permits")
  return formatPermits(holder, semaphore);
 return mode === "exclusive" ? "this lock" : `this lock in ${mode} mode`;
}
function LastRenewal({ holder: { ttl_ms = 0, left_ms, renewed }, fetchedAt, isStale }) {
 if (isStale)
  return h("p", { class: "renewal dim" }, "Last renewal unknown");
 const left = h(Duration, { ms: left_ms, at: fetchedAt, isCountdown: true });
 if (!ttl_ms || left_ms > ttl_ms)
  return h("p", { class: "renewal dim" },
   "Expires in ",
   left,
   " unless renewed");
 const ttl = `(TTL ${formatDuration(ttl_ms)})`;
 if (!renewed)
  return (h("p", { class: "renewal dim" },
   "Never renewed ",
   ttl,
   ", expires in ",
   left));
 const hasStopped = left_ms <= ttl_ms / 3;
 return (h("p", { class: hasStopped ? "renewal bad" : "renewal" },
  "Last renewed ",
  h(Duration, { ms: ttl_ms - left_ms, at: fetchedAt }),
  " ago ",
  ttl,
  hasStopped && " and seems to have stopped",
  ", expires in ",
  left));
}
export function HolderCard({ holder, semaphore, fetchedAt, isStale, onForceRelease }) {
 const { principal, token, lease, actor, metadata, value, value_hex } = holder;
 const slots = slotsOf(holder);
 const draining = slots.filter((slot) => semaphore?.draining_slots.includes(slot));
 const slotDetails = { [slots.length === 1 ? "slot" : "slots"]: formatRanges(slots) };
 const details = { principal, ...slotDetails, token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
 return (h("li", { class: "holder" },
  h("p", null,
   h("strong", null,
    h(Text, { of: holder.owner })),
   " ",
   "has held ",
   describeGrant(holder, semaphore),
   " for ",
   h(Duration, { ms: holder.held_ms, at: fetchedAt }),
   draining.length > 0 && h("small", { class: "line warn" },
    formatSlots(draining),
    " draining")),
  h(LastRenewal, { holder: holder, fetchedAt: fetchedAt, isStale: isStale }),
  h(Details, { of: details }),
  h("button", { type: "button", class: "act", "data-take": true, onClick: onForceRelease }, "Force release\u2026")));
}
