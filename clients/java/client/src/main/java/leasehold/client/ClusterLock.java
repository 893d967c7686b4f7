package leasehold.client;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A lock of the cluster in the shape of {@link Lock}.
 *
 * <p>It is not reentrant, and not bound to a thread: another one may unlock it. {@link #unlock} throws a {@link
 * LockLostException} if the lock had been lost before.
 */
public final class ClusterLock implements Lock {
    private final LockRequest request;
    /** The threads that have locked this, in that order. There are several if locks were lost. */
    private final Map<HeldLock, Thread> holds = new LinkedHashMap<>();

    ClusterLock(LockRequest request) {
        this.request = request;
    }

    @Override
    public void lock() {
        add(request.acquireUninterruptibly());
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        add(request.acquire());
    }

    @Override
    public boolean tryLock() {
        return add(request.tryAcquire());
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return add(request.tryAcquire(Duration.ofNanos(unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        HeldLock hold;
        synchronized (holds) {
            hold = held();
            holds.remove(hold);
        }
        hold.close();
    }

    /**
     * Returns the lock that this thread has acquired here, for its token and its loss. If this thread has none, it is that of
     * another one.
     *
     * @throws IllegalMonitorStateException if this is not locked
     */
    public HeldLock held() {
        synchronized (holds) {
            // If a lock was lost, its unlock comes late, and must not release that of the next holder.
            HeldLock first = null;
            for (var hold : holds.entrySet()) {
                if (hold.getValue() == Thread.currentThread()) {
                    return hold.getKey();
                }
                first = first == null ? hold.getKey() : first;
            }
            if (first == null) {
                throw new IllegalMonitorStateException("this lock is not held");
            }
            return first;
        }
    }

    /** Throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    private void add(HeldLock hold) {
        synchronized (holds) {
            holds.put(hold, Thread.currentThread());
        }
    }

    private boolean add(Attempt attempt) {
        if (attempt.isAcquired()) {
            add(attempt.lock());
        }
        return attempt.isAcquired();
    }
}
