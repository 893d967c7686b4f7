import type { Holder } from "./api.js";
import { h } from "./preact.js";
import { Details, Duration, Text } from "./text.js";
import { formatDuration } from "./words.js";

export function describeGrant({ mode, permits, limit }: Holder): string {
  if (mode === "permits") return `${permits} of ${limit} permits`;
  return mode === "exclusive" ? "this lock" : `this lock in ${mode} mode`;
}

interface RenewalProps {
  holder: Holder;
  fetchedAt: number;
  /** Whether the last request failed, so that the holder may have renewed or stopped since. */
  isStale: boolean;
}

/** The last renewal that the node reports, by the same rules as `leasehold get`. */
function LastRenewal({ holder: { ttl_ms = 0, left_ms, renewed }, fetchedAt, isStale }: RenewalProps) {
  if (isStale) return <p class="renewal dim">Last renewal unknown</p>;
  const left = <Duration ms={left_ms} at={fetchedAt} isCountdown />;
  // More than the TTL is left after a renewal with a shorter TTL, whose time is then unknown.
  if (!ttl_ms || left_ms > ttl_ms) return <p class="renewal dim">Expires in {left} unless renewed</p>;
  const ttl = `(TTL ${formatDuration(ttl_ms)})`;
  if (!renewed)
    return (
      <p class="renewal dim">
        Never renewed {ttl}, expires in {left}
      </p>
    );
  // Clients renew at least three times per TTL, so a lease in its last third has missed a renewal.
  const hasStopped = left_ms <= ttl_ms / 3;
  return (
    <p class={hasStopped ? "renewal bad" : "renewal"}>
      Last renewed <Duration ms={ttl_ms - left_ms} at={fetchedAt} /> ago {ttl}
      {hasStopped && " and seems to have stopped"}, expires in {left}
    </p>
  );
}

/** Shows a holder, how long it has held the lock, and whether it is still renewing. */
export function HolderCard({ holder, fetchedAt, isStale, onForceRelease }: RenewalProps & { onForceRelease: () => void }) {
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
      <LastRenewal holder={holder} fetchedAt={fetchedAt} isStale={isStale} />
      <Details of={details} />
      <button type="button" class="act" data-take onClick={onForceRelease}>
        Force release…
      </button>
    </li>
  );
}
