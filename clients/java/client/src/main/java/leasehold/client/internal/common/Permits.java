package leasehold.client.internal.common;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.IntSupplier;

/** A fair semaphore. Confined to the event loop. */
public final class Permits<T> {
    private final IntSupplier limit;
    private final Consumer<T> wake;
    private final Set<T> holders = new HashSet<>();
    private final Set<T> queue = new LinkedHashSet<>();

    public Permits(IntSupplier limit, Consumer<T> wake) {
        this.limit = limit;
        this.wake = wake;
    }

    /** Acquires a permit, or queues the user to be woken when it gets one. Returns whether the user has a permit. */
    public boolean acquire(T user) {
        if (tryAcquire(user, limit.getAsInt())) {
            return true;
        }
        queue.add(user);
        return false;
    }

    /**
     * Acquires a permit if the queue is empty and fewer than {@code inUseMax} are in use. Returns whether the user has
     * a permit.
     */
    public boolean tryAcquire(T user, int inUseMax) {
        return queue.isEmpty() && holders.size() < inUseMax && holders.add(user) || holders.contains(user);
    }

    /** Releases the user's permit, or removes the user from the queue. */
    public void release(T user) {
        if (holders.remove(user)) {
            grantUpTo(limit.getAsInt());
        } else {
            queue.remove(user);
        }
    }

    /** Gives every queued user a permit, regardless of the limit. */
    public void grantAll() {
        grantUpTo(Integer.MAX_VALUE);
    }

    /** Wakes all queued users without removing them from the queue. */
    public void wakeAll() {
        queue.forEach(wake);
    }

    private void grantUpTo(int inUseMax) {
        while (!queue.isEmpty() && holders.size() < inUseMax) {
            var next = queue.iterator().next();
            queue.remove(next);
            holders.add(next);
            wake.accept(next);
        }
    }
}
