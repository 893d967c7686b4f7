import { useRef } from "./hooks.js";
import { formatMode } from "./list.js";
import { h } from "./preact.js";
import { Duration, Text } from "./text.js";
const JITTER_MS = 500;
export function useRenewals(holders, at) {
 const leases = useRef(new Map()).current;
 for (const { token, left_ms } of holders) {
  const end = at + left_ms;
  const before = leases.get(token);
  if (!before)
   leases.set(token, { end });
  else if (end > before.end + JITTER_MS)
   leases.set(token, { end, renewed: { at, ttl: left_ms } });
 }
 return ({ token }) => leases.get(token)?.renewed;
}
export function HolderCard({ holder, at, renewed, onForceRelease }) {
 const { token, lease, actor, metadata, value, value_hex } = holder;
 const details = { token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
 return (h("li", { class: "holder" },
  h("p", null,
   h("strong", null,
    h(Text, { of: holder.owner })),
   formatMode(holder),
   " has held this lock for ",
   h(Duration, { ms: holder.held_ms, at: at })),
  renewed ? (h("p", { class: holder.left_ms > renewed.ttl / 3 ? "good" : "bad" },
   holder.left_ms > renewed.ttl / 3 ? "Active" : "Not renewing",
   ": last renewed ",
   h(Duration, { ms: 0, at: renewed.at, isLocal: true }),
   " ago, expires in ",
   h(Duration, { ms: holder.left_ms, at: at, isCountdown: true }))) : (h("p", { class: "dim" },
   "Expires in ",
   h(Duration, { ms: holder.left_ms, at: at, isCountdown: true }),
   " unless renewed")),
  h("dl", null, Object.entries(details).map(([name, text]) => text && [
   h("dt", null, name),
   h("dd", null,
    h(Text, { of: text })),
  ])),
  h("button", { type: "button", class: "act", "data-take": true, onClick: onForceRelease }, "Force release\u2026")));
}
