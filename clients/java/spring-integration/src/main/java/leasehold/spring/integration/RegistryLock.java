package leasehold.spring.integration;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import leasehold.client.Attempt;
import leasehold.client.HeldLock;
import leasehold.client.LockRequest;

/** A lock of the cluster for one thread at a time, which may lock it several times. */
final class RegistryLock implements Lock {
    private interface Acquire {
        /** Returns null if others hold the lock. */
        HeldLock get() throws InterruptedException;
    }

    private record Lost(HeldLock lock, Thread thread) {}

    private final LeaseholdLockRegistry registry;
    private final LockRequest request;
    /** Decides between the threads of this program, and counts how often the holder has locked. */
    private final ReentrantLock local = new ReentrantLock();
    /** Guarded by the local lock, as is the next one for its thread. */
    private HeldLock held;
    /** What a thread has lost and not unlocked yet. */
    private volatile Lost lost;

    RegistryLock(LeaseholdLockRegistry registry, LockRequest request) {
        this.registry = registry;
        this.request = request;
    }

    @Override
    public void lock() {
        local.lock();
        try {
            if (!enter(request::acquireUninterruptibly)) {
                lost.lock().check();
            }
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        local.lockInterruptibly();
        if (!enter(request::acquire)) {
            lost.lock().check();
        }
    }

    @Override
    public boolean tryLock() {
        try {
            return local.tryLock() && enter(() -> lockOf(request.tryAcquire()));
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        long end = System.nanoTime() + unit.toNanos(time);
        return local.tryLock(time, unit)
                && enter(() -> lockOf(request.tryAcquire(Duration.ofNanos(end - System.nanoTime()))));
    }

    @Override
    public void unlock() {
        if (!local.isHeldByCurrentThread()) {
            var mine = lost;
            if (mine != null && mine.thread() == Thread.currentThread()) {
                lost = null;
                mine.lock().check(); // It throws.
            }
            throw new IllegalMonitorStateException("this thread does not hold the lock " + request);
        }
        if (local.getHoldCount() > 1) {
            local.unlock();
            return;
        }
        var mine = held;
        held = null;
        registry.setLocked(this, false);
        try {
            mine.close();
        } finally {
            local.unlock();
        }
    }

    /** Throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    /** Acquires the lock of the cluster for a thread that has the local one, or else takes that from it. */
    private boolean enter(Acquire acquire) throws InterruptedException {
        if (held == null) {
            try {
                held = acquire.get();
            } finally {
                if (held == null) {
                    local.unlock();
                }
            }
            if (held != null) {
                lost = null;
                registry.setLocked(this, true);
            }
            return held != null;
        }
        if (held.isHeld()) {
            return true;
        }
        // Leader elections lock again and again to see whether they still lead. The next time starts anew.
        lost = new Lost(held, Thread.currentThread());
        held = null;
        registry.setLocked(this, false);
        while (local.isHeldByCurrentThread()) {
            local.unlock();
        }
        return false;
    }

    private static HeldLock lockOf(Attempt attempt) {
        return attempt.isAcquired() ? attempt.lock() : null;
    }
}
