package leasehold.spring.integration;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import leasehold.client.Attempt;
import leasehold.client.HeldLock;
import leasehold.client.LockRequest;

/** A reentrant distributed lock that is owned by one thread at a time. */
final class RegistryLock implements Lock {
    private interface Acquirer {
        /** Returns null if the lock is unavailable. */
        HeldLock get() throws InterruptedException;
    }

    private record LostLock(HeldLock lock, Thread thread) {}

    private final LeaseholdLockRegistry registry;
    private final LockRequest request;
    /** Provides mutual exclusion within this process, and tracks the reentrant hold count. */
    private final ReentrantLock localLock = new ReentrantLock();
    /** Guarded by {@link #localLock}. */
    private HeldLock held;
    /** A lost lock that its thread has not unlocked yet, or null. */
    private volatile LostLock lost;

    RegistryLock(LeaseholdLockRegistry registry, LockRequest request) {
        this.registry = registry;
        this.request = request;
    }

    @Override
    public void lock() {
        localLock.lock();
        try {
            if (!acquireClusterLock(request::acquireUninterruptibly)) {
                lost.lock().check();
            }
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        localLock.lockInterruptibly();
        if (!acquireClusterLock(request::acquire)) {
            lost.lock().check();
        }
    }

    @Override
    public boolean tryLock() {
        try {
            return localLock.tryLock() && acquireClusterLock(() -> lockOrNull(request.tryAcquire()));
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        long deadline = System.nanoTime() + unit.toNanos(time);
        return localLock.tryLock(time, unit)
                && acquireClusterLock(
                        () -> lockOrNull(request.tryAcquire(Duration.ofNanos(deadline - System.nanoTime()))));
    }

    @Override
    public void unlock() {
        if (!localLock.isHeldByCurrentThread()) {
            var lostLock = lost;
            if (lostLock != null && lostLock.thread() == Thread.currentThread()) {
                lost = null;
                lostLock.lock().check(); // Always throws LockLostException.
            }
            throw new IllegalMonitorStateException("this thread does not hold the lock " + request);
        }
        if (localLock.getHoldCount() > 1) {
            localLock.unlock();
            return;
        }
        var heldLock = held;
        held = null;
        registry.setLocked(this, false);
        try {
            heldLock.close();
        } finally {
            localLock.unlock();
        }
    }

    /** Always throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    /** Acquires the distributed lock for a thread that holds {@link #localLock}. Releases the local lock on failure. */
    private boolean acquireClusterLock(Acquirer acquirer) throws InterruptedException {
        if (held == null) {
            try {
                held = acquirer.get();
            } finally {
                if (held == null) {
                    localLock.unlock();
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
        // The lock was lost. Reset the local state, so that the next call acquires it again: leader election relocks
        // repeatedly to check that it is still the leader.
        lost = new LostLock(held, Thread.currentThread());
        held = null;
        registry.setLocked(this, false);
        while (localLock.isHeldByCurrentThread()) {
            localLock.unlock();
        }
        return false;
    }

    private static HeldLock lockOrNull(Attempt attempt) {
        return attempt.isAcquired() ? attempt.lock() : null;
    }
}
