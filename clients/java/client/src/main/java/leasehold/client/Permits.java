package leasehold.client;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.function.IntSupplier;

/** A fair semaphore for holds. Confined to the loop. */
final class Permits {
    private final IntSupplier limit;
    private final Set<HoldDriver> holders = new HashSet<>();
    private final Set<HoldDriver> queue = new LinkedHashSet<>();

    Permits(IntSupplier limit) {
        this.limit = limit;
    }

    /** Returns whether the hold has a permit. Otherwise it is queued, and woken once it has one. */
    boolean acquire(HoldDriver hold) {
        if (tryAcquire(hold, limit.getAsInt())) {
            return true;
        }
        queue.add(hold);
        return false;
    }

    /** Returns whether the hold has a permit. It gets one only while fewer than this many are in use. */
    boolean tryAcquire(HoldDriver hold, int inUseMax) {
        return queue.isEmpty() && holders.size() < inUseMax && holders.add(hold) || holders.contains(hold);
    }

    /** Returns the hold's permit, or removes it from the queue. */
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

    /** Wakes the queued holds, which keep their positions. */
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
