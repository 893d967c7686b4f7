package leasehold.client;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock that implements {@link Lock}.
 *
 * <p>The lock is not reentrant and is not bound to a thread: any thread may unlock it. {@link #unlock} throws a
 * {@link LockLostException} if the lock was lost while it was held.
 */
public final class ClusterLock implements Lock {
    private final LockRequest request;
    /**
     * Each hold and the thread that acquired it, oldest first. There are several entries only after a lock was lost.
     */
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
     * Returns the current thread's {@link HeldLock}, which provides the fencing token and loss notifications. If the
     * current thread has not acquired this lock, returns the oldest one that another thread acquired.
     *
     * @throws IllegalMonitorStateException if this lock is not held
     */
    public HeldLock held() {
        synchronized (holds) {
            // Prefer the current thread's hold: an unlock after a loss must not release the next holder's lock.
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

    /** Always throws an {@link UnsupportedOperationException}. */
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
