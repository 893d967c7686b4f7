package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Map;

/**
 * The parameters of a hold, and the intervals that follow from its TTL. Times are in nanoseconds.
 *
 * @param fields the fields that every request shares
 * @param shouldWait true to queue for the locks, false for a try-lock
 * @param deadline when to stop waiting, or {@code Clock.NEVER}
 * @param maxHold how long after the grant renewals stop, or {@code Clock.NEVER}
 */
record HoldSpec(Map<String, Object> fields, long ttl, boolean shouldWait, long deadline, long maxHold) {
    private static final long POLL_INTERVAL_MAX = SECONDS.toNanos(10);
    private static final long RESPONSE_TIMEOUT_MAX = MILLISECONDS.toNanos(2_500);
    private static final long RENEWAL_INTERVAL_MAX = SECONDS.toNanos(10);
    private static final long QUEUED_TTL_MAX = SECONDS.toNanos(30);

    /** Returns the TTL of a queued hold. If this process never receives the grant, the locks are blocked that long. */
    long queuedTtl() {
        return Math.min(ttl, QUEUED_TTL_MAX);
    }

    long pollInterval() {
        return Math.min(ttl / 6, POLL_INTERVAL_MAX);
    }

    long responseTimeout() {
        return Math.min(ttl / 12, RESPONSE_TIMEOUT_MAX);
    }

    /** Returns how much of a lease passes before its renewal. The rest outlasts an outage of half the TTL. */
    static long renewalInterval(long lease) {
        return MILLISECONDS.toNanos(NANOSECONDS.toMillis(Math.min(lease / 4, RENEWAL_INTERVAL_MAX)));
    }
}
