package leasehold.client;

import java.io.Serializable;
import java.time.Duration;
import java.util.List;

/** Describes why a lock was not acquired, including its holders and the number of waiters. */
public final class Refusal implements Serializable {
    private static final long serialVersionUID = 1;

    private final String name;
    private final List<LockHolder> holders;
    private final int waiters;
    private final Duration delay;
    private final long minHoldLeftMs;
    private final String message;

    Refusal(String name, List<LockHolder> holders, int waiters, Duration delay, long minHoldLeftMs, String message) {
        this.name = name;
        this.holders = holders;
        this.waiters = waiters;
        this.delay = delay;
        this.minHoldLeftMs = minHoldLeftMs;
        this.message = message;
    }

    /** Returns the name of the lock. If several were requested, returns the first one that was unavailable. */
    public String name() {
        return name;
    }

    /** Returns the holders of the lock. The list is empty if the lock is reserved or between holders. */
    public List<LockHolder> holders() {
        return holders;
    }

    /** Returns the number of requests queued for the lock. */
    public int waiters() {
        return waiters;
    }

    /**
     * Returns the remaining lock delay: the time until the lock can be acquired again after its last holder lost it.
     */
    public Duration delay() {
        return delay;
    }

    /** Returns the time until the lock's first {@link Reservation} ends, or zero if it has none. */
    public Duration minHoldRemaining() {
        return Duration.ofMillis(minHoldLeftMs);
    }

    /** Returns a message such as {@code orders is held by web@host-2:4711, 3 waiting}. */
    @Override
    public String toString() {
        return message;
    }
}
