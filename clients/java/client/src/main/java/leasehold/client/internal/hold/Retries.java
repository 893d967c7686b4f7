package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import leasehold.client.internal.common.Clock;
import leasehold.client.internal.selection.Constants;

/** The failed requests of a {@link Hold} since its last successful response. */
final class Retries {
    static final long DELAY_MIN = MILLISECONDS.toNanos(50);

    /** Whether a connection has failed its liveness check. A new one to the same address may work. */
    boolean wasSilent;

    private int count;
    private long unreachableAt = Clock.NEVER;

    void reset() {
        wasSilent = false;
        count = 0;
        unreachableAt = Clock.NEVER;
    }

    boolean isEmpty() {
        return count == 0;
    }

    boolean hasEveryAddressFailed(int addressCount) {
        return count >= addressCount && !wasSilent;
    }

    /** Returns when the cluster counts as unreachable. */
    long unreachableAt() {
        return unreachableAt;
    }

    /** Records a failure, and returns when to retry. It backs off after as many failures as there are addresses. */
    long add(int addressCount, long delayMax, long now) {
        count++;
        unreachableAt = Math.min(unreachableAt, now + Constants.UNREACHABLE);
        int rounds = Math.min(count / addressCount - 1, 10);
        return count % addressCount == 0 ? now + Math.min(DELAY_MIN << rounds, delayMax) : now;
    }
}
