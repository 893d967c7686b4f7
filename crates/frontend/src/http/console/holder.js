// @generated from console/src by console/build.js. Do not edit.
import { useRef } from "./hooks.js";
import { h } from "./preact.js";
import { Details, Duration, Text } from "./text.js";
const JITTER_MS = 500;
export function useRenewals(holders, fetchedAt) {
 const leases = useRef(new Map()).current;
 for (const { token, left_ms } of holders) {
  const expiresAt = fetchedAt + left_ms;
  const before = leases.get(token);
  if (!before)
   leases.set(token, { expiresAt });
  else if (expiresAt > before.expiresAt + JITTER_MS)
   leases.set(token, { expiresAt, lastRenewal: { renewedAt: fetchedAt, ttl: left_ms } });
 }
 return ({ token }) => leases.get(token)?.lastRenewal;
}
function describeGrant({ mode, permits, limit }) {
 if (mode === "permits")
  return `${permits} of ${limit} permits`;
 return mode === "exclusive" ? "this lock" : `this lock in ${mode} mode`;
}
export function HolderCard({ holder, fetchedAt, lastRenewal, onForceRelease }) {
 const { principal, token, lease, actor, metadata, value, value_hex } = holder;
 const details = { principal, slot: holder.slot?.toString(), token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
 return (h("li", { class: "holder" },
  h("p", null,
   h("strong", null,
    h(Text, { of: holder.owner })),
   " ",
   "has held ",
   describeGrant(holder),
   " for ",
   h(Duration, { ms: holder.held_ms, at: fetchedAt })),
  lastRenewal ? (h("p", { class: holder.left_ms > lastRenewal.ttl / 3 ? "good" : "bad" },
   holder.left_ms > lastRenewal.ttl / 3 ? "Active" : "Not renewing",
   ": last renewed",
   " ",
   h(Duration, { ms: 0, at: lastRenewal.renewedAt, isLocal: true }),
   " ago, expires in ",
   h(Duration, { ms: holder.left_ms, at: fetchedAt, isCountdown: true }))) : (h("p", { class: "dim" },
   "Expires in ",
   h(Duration, { ms: holder.left_ms, at: fetchedAt, isCountdown: true }),
   " unless renewed")),
  h(Details, { of: details }),
  h("button", { type: "button", class: "act", "data-take": true, onClick: onForceRelease }, "Force release\u2026")));
}
