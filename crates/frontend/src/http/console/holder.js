import { useRef } from "./hooks.js";
import { formatMode } from "./list.js";
import { h } from "./preact.js";
import { Duration, Text } from "./text.js";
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
export function HolderCard({ holder, fetchedAt, lastRenewal, onForceRelease }) {
 const { token, lease, actor, metadata, value, value_hex } = holder;
 const details = { token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
 return (h("li", { class: "holder" },
  h("p", null,
   h("strong", null,
    h(Text, { of: holder.owner })),
   formatMode(holder),
   " has held this lock for ",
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
  h("dl", null, Object.entries(details).map(([name, text]) => text && [
   h("dt", null, name),
   h("dd", null,
    h(Text, { of: text })),
  ])),
  h("button", { type: "button", class: "act", "data-take": true, onClick: onForceRelease }, "Force release\u2026")));
}
