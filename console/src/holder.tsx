import type { Holder } from "./api.js";
import { useRef } from "./hooks.js";
import { h } from "./preact.js";
import { Details, Duration, Text } from "./text.js";

/** Tolerance for response latency, which makes the same expiry time appear to vary between polls. */
const JITTER_MS = 500;

interface ObservedLease {
  expiresAt: number;
  /** The time and TTL of the last renewal. Undefined if none has been observed since the detail panel was opened. */
  lastRenewal?: { renewedAt: number; ttl: number };
}

/** Returns a lookup for each holder's last renewal. A renewal is inferred when the lease expires later than in the previous response. */
export function useRenewals(holders: Holder[], fetchedAt: number): (holder: Holder) => ObservedLease["lastRenewal"] {
  const leases = useRef(new Map<string, ObservedLease>()).current;
  for (const { token, left_ms } of holders) {
    const expiresAt = fetchedAt + left_ms;
    const before = leases.get(token);
    if (!before) leases.set(token, { expiresAt });
    else if (expiresAt > before.expiresAt + JITTER_MS)
      leases.set(token, { expiresAt, lastRenewal: { renewedAt: fetchedAt, ttl: left_ms } });
  }
  return ({ token }) => leases.get(token)?.lastRenewal;
}

function describeGrant({ mode, permits, limit }: Holder): string {
  if (mode === "permits") return `${permits} of ${limit} permits`;
  return mode === "exclusive" ? "this lock" : `this lock in ${mode} mode`;
}

interface HolderCardProps {
  holder: Holder;
  fetchedAt: number;
  lastRenewal: ObservedLease["lastRenewal"];
  onForceRelease: () => void;
}

/** Shows a holder, how long it has held the lock, and whether it is still renewing. */
export function HolderCard({ holder, fetchedAt, lastRenewal, onForceRelease }: HolderCardProps) {
  const { principal, token, lease, actor, metadata, value, value_hex } = holder;
  const details = { principal, slot: holder.slot?.toString(), token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
  return (
    <li class="holder">
      <p>
        <strong>
          <Text of={holder.owner} />
        </strong>{" "}
        has held {describeGrant(holder)} for <Duration ms={holder.held_ms} at={fetchedAt} />
      </p>
      {lastRenewal ? (
        // Clients renew at least three times per TTL, so a lease in its last third has missed a renewal.
        <p class={holder.left_ms > lastRenewal.ttl / 3 ? "good" : "bad"}>
          {holder.left_ms > lastRenewal.ttl / 3 ? "Active" : "Not renewing"}: last renewed{" "}
          <Duration ms={0} at={lastRenewal.renewedAt} isLocal /> ago, expires in <Duration ms={holder.left_ms} at={fetchedAt} isCountdown />
        </p>
      ) : (
        <p class="dim">
          Expires in <Duration ms={holder.left_ms} at={fetchedAt} isCountdown /> unless renewed
        </p>
      )}
      <Details of={details} />
      <button type="button" class="act" data-take onClick={onForceRelease}>
        Force release…
      </button>
    </li>
  );
}
