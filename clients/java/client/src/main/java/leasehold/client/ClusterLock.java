package leasehold.client;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.WeakHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock that implements {@link Lock}.
 *
 * <p>The lock is not reentrant (see {@link ReentrantClusterLock}) and is not bound to a thread. Any thread may unlock
 * it, except one whose own attempt to lock it failed during that hold or less than a second ago. {@link #unlock}
 * throws a {@link LockLostException} if the lock was lost while it was held.
 */
public final class ClusterLock implements Lock {
    private interface Acquirer<E extends Exception> {
        Attempt get() throws E;
    }

    private record Owner(Thread thread, long acquiredAt) {}

    /**
     * The lock can change hands between a failed attempt and its {@code finally} block, so a failure also bars the
     * thread from unlocking a later hold for this long. A pooled thread has usually started another task by then.
     */
    private static final long FAILURE_MARGIN = TimeUnit.SECONDS.toNanos(1);

    private final LockRequest request;
    /**
     * Each hold and the thread that acquired it, oldest first. There are several entries only after a lock was lost.
     */
    private final Map<HeldLock, Owner> holds = new LinkedHashMap<>();
    /** When the last attempt of each thread ended, if it failed. Guarded by {@link #holds}. */
    private final Map<Thread, Long> failures = new WeakHashMap<>();

    ClusterLock(LockRequest request) {
        this.request = request;
    }

    @Override
    public void lock() {
        acquire(() -> new Attempt(request.acquireUninterruptibly(), null));
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        acquire(() -> new Attempt(request.acquire(), null));
    }

    @Override
    public boolean tryLock() {
        return acquire(request::tryAcquire);
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return acquire(() -> request.tryAcquire(Duration.ofNanos(unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        HeldLock hold;
        synchronized (holds) {
            // Prefer the current thread's hold: an unlock after a loss must not release the next holder's lock.
            hold = ownHold()
                    .or(() -> holds.keySet().stream().findFirst())
                    .orElseThrow(() -> new IllegalMonitorStateException("this lock is not held"));
            var owner = holds.get(hold);
            var failedAt = failures.get(Thread.currentThread());
            if (owner.thread() != Thread.currentThread()
                    && failedAt != null
                    && (failedAt - owner.acquiredAt() >= 0 || System.nanoTime() - failedAt < FAILURE_MARGIN)) {
                throw new IllegalMonitorStateException("cannot unlock " + request
                        + ": this thread failed to lock it; call unlock only if tryLock returned true,"
                        + " or use Locks.acquire for a lock that moves between pooled threads");
            }
            holds.remove(hold);
        }
        hold.close();
    }

    /**
     * Returns the current thread's {@link HeldLock}, which provides the fencing token and loss notifications. Pass it
     * to other threads that need it: whatever they found here could belong to a later holder.
     *
     * @throws IllegalMonitorStateException if the current thread has not locked this lock, or it was unlocked since
     */
    public HeldLock held() {
        synchronized (holds) {
            return ownHold()
                    .orElseThrow(() -> new IllegalMonitorStateException("this thread does not hold the lock " + request
                            + ": call held() in the thread that locked it, and pass the result on"));
        }
    }

    /** Always throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    private Optional<HeldLock> ownHold() {
        return holds.entrySet().stream()
                .filter(hold -> hold.getValue().thread() == Thread.currentThread())
                .map(Map.Entry::getKey)
                .findFirst();
    }

    private <E extends Exception> boolean acquire(Acquirer<E> acquirer) throws E {
        Attempt attempt = null;
        try {
            attempt = acquirer.get();
            return attempt.isAcquired();
        } finally {
            var thread = Thread.currentThread();
            synchronized (holds) {
                if (attempt != null && attempt.isAcquired()) {
                    holds.put(attempt.lock(), new Owner(thread, System.nanoTime()));
                    failures.remove(thread);
                } else {
                    failures.put(thread, System.nanoTime());
                }
            }
        }
    }
}
