package leasehold.client;

import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock that belongs to a thread, which can lock it again. The last {@link #unlock} releases it.
 *
 * <p>The client keeps the count, so all its reentrant locks with the same names and modes are interchangeable. The
 * options of the outermost call apply, and a re-entry with a longer minimum hold throws an
 * {@link IllegalArgumentException}. Re-entering a lost lock throws a {@link LockLostException}, as does the last
 * {@code unlock}. A failed re-entry leaves the count unchanged.
 */
public final class ReentrantClusterLock implements Lock {
    record Key(Thread thread, Set<Object> locks) {}

    /** Confined to the thread of its key. */
    static final class Entry {
        private final HeldLock lock;
        private final long minHoldMs;
        private int count = 1;

        private Entry(HeldLock lock, long minHoldMs) {
            this.lock = lock;
            this.minHoldMs = minHoldMs;
        }
    }

    private final LockRequest request;
    private final Set<Object> locks;
    private final Map<Key, Entry> entries;

    ReentrantClusterLock(LockRequest request, Set<Object> locks, Map<Key, Entry> entries) {
        this.request = request;
        this.locks = locks;
        this.entries = entries;
    }

    @Override
    public void lock() {
        if (!reenter()) {
            enter(request.acquireUninterruptibly());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        if (!reenterInterruptibly()) {
            enter(request.acquire());
        }
    }

    @Override
    public boolean tryLock() {
        return reenter() || enter(request.tryAcquire());
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return reenterInterruptibly() || enter(request.tryAcquire(Duration.ofNanos(unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        var entry = entry();
        if (--entry.count == 0) {
            entries.remove(key());
            try (var lock = entry.lock) {
                lock.check(); // Nested code may have caught the first report of a loss.
            }
        }
    }

    /**
     * Returns the current thread's {@link HeldLock}, which provides the fencing token and loss notifications.
     *
     * @throws IllegalMonitorStateException if the current thread has not locked this lock
     */
    public HeldLock held() {
        return entry().lock;
    }

    /** Returns how many times the current thread has locked this lock without unlocking it. */
    public int holdCount() {
        var entry = entries.get(key());
        return entry == null ? 0 : entry.count;
    }

    /** Always throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    private Key key() {
        return new Key(Thread.currentThread(), locks);
    }

    private Entry entry() {
        var entry = entries.get(key());
        if (entry == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock " + request);
        }
        return entry;
    }

    private boolean reenterInterruptibly() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        return reenter();
    }

    private boolean reenter() {
        var entry = entries.get(key());
        if (entry != null) {
            entry.lock.check();
            if (request.minHoldMs() > entry.minHoldMs) {
                throw new IllegalArgumentException("cannot re-enter " + request
                        + " with a longer minimum hold: request it in the outermost acquire");
            }
            entry.count++;
        }
        return entry != null;
    }

    private void enter(HeldLock lock) {
        entries.put(key(), new Entry(lock.outliveClient(), request.minHoldMs()));
    }

    private boolean enter(Attempt attempt) {
        if (attempt.isAcquired()) {
            enter(attempt.lock());
        }
        return attempt.isAcquired();
    }
}
