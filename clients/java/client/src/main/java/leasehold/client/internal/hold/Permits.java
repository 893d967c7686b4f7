package leasehold.client.internal.hold;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.function.IntSupplier;

/** A fair semaphore for holds. Confined to the event loop. */
final class Permits {
    private final IntSupplier limit;
    private final Set<HoldDriver> holders = new HashSet<>();
    private final Set<HoldDriver> queue = new LinkedHashSet<>();

    Permits(IntSupplier limit) {
        this.limit = limit;
    }

    /** Acquires a permit, or queues the hold to be woken when it gets one. Returns whether the hold has a permit. */
    boolean acquire(HoldDriver hold) {
        if (tryAcquire(hold, limit.getAsInt())) {
            return true;
        }
        queue.add(hold);
        return false;
    }

    /**
     * Acquires a permit if the queue is empty and fewer than {@code inUseMax} are in use. Returns whether the hold has
     * a permit.
     */
    boolean tryAcquire(HoldDriver hold, int inUseMax) {
        return queue.isEmpty() && holders.size() < inUseMax && holders.add(hold) || holders.contains(hold);
    }

    /** Releases the hold's permit, or removes the hold from the queue. */
    void release(HoldDriver hold) {
        if (holders.remove(hold)) {
            grantUpTo(limit.getAsInt());
        } else {
            queue.remove(hold);
        }
    }

    /** Gives every queued hold a permit, regardless of the limit. */
    void grantAll() {
        grantUpTo(Integer.MAX_VALUE);
    }

    /** Wakes all queued holds without removing them from the queue. */
    void wakeAll() {
        queue.forEach(HoldDriver::wake);
    }

    private void grantUpTo(int inUseMax) {
        while (!queue.isEmpty() && holders.size() < inUseMax) {
            var next = queue.iterator().next();
            queue.remove(next);
            holders.add(next);
            next.wake();
        }
    }
}
