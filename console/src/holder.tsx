import type { Holder, Semaphore } from "./api.js";
import { h } from "./preact.js";
import { Details, Duration, Text } from "./text.js";
import { formatDuration, formatPermits, formatRanges, formatSlots, slotsOf } from "./words.js";

export function describeGrant(holder: Holder, semaphore: Semaphore | undefined): string {
  const { mode } = holder;
  if (mode === "permits") return formatPermits(holder, semaphore);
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

interface HolderCardProps extends RenewalProps {
  semaphore: Semaphore | undefined;
  onForceRelease: () => void;
}

/** Shows a holder, how long it has held the lock, and whether it is still renewing. */
export function HolderCard({ holder, semaphore, fetchedAt, isStale, onForceRelease }: HolderCardProps) {
  const { principal, token, lease, actor, metadata, value, value_hex } = holder;
  const slots = slotsOf(holder);
  const draining = slots.filter((slot) => semaphore?.draining_slots.includes(slot));
  const slotDetails = { [slots.length === 1 ? "slot" : "slots"]: formatRanges(slots) };
  const details = { principal, ...slotDetails, token, lease, actor, metadata, value: value_hex ? `0x${value_hex}` : value };
  return (
    <li class="holder">
      <p>
        <strong>
          <Text of={holder.owner} />
        </strong>{" "}
        has held {describeGrant(holder, semaphore)} for <Duration ms={holder.held_ms} at={fetchedAt} />
        {draining.length > 0 && <small class="line warn">{formatSlots(draining)} draining</small>}
      </p>
      <LastRenewal holder={holder} fetchedAt={fetchedAt} isStale={isStale} />
      <Details of={details} />
      <button type="button" class="act" data-take onClick={onForceRelease}>
        Force release…
      </button>
    </li>
  );
}
