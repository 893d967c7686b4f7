package leasehold.spring.integration;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import leasehold.client.Attempt;
import leasehold.client.HeldLock;
import leasehold.client.LockLostException;
import leasehold.client.LockRequest;
import leasehold.client.internal.hold.TaskOutcomes;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.util.CheckedCallable;

/** A reentrant distributed lock that is owned by one thread at a time. */
final class RegistryLock implements DistributedLock {
    private interface Acquirer {
        /** Returns null if the lock is unavailable. */
        HeldLock get() throws InterruptedException;
    }

    /** A shorter explicit TTL is enforced by the client alone, so that one slow response does not lose the lock. */
    private static final Duration LEASE_MIN = Duration.ofSeconds(2);

    private final LeaseholdLockRegistry registry;
    private final LockRequest request;
    /** Provides mutual exclusion within this process, and tracks the reentrant hold count. */
    private final ReentrantLock localLock = new ReentrantLock();
    /** Guarded by {@link #localLock}. */
    private HeldLock held;
    /** Whether {@link #held} has an explicit TTL. Guarded by {@link #localLock}. */
    private boolean hasTimeLimit;

    RegistryLock(LeaseholdLockRegistry registry, LockRequest request) {
        this.registry = registry;
        this.request = request;
    }

    @Override
    public void lock() {
        acquire(request);
    }

    @Override
    public void lock(Duration ttl) {
        acquire(requestWith(ttl));
        limitOutermost(ttl);
    }

    private void acquire(LockRequest configured) {
        localLock.lock();
        try {
            acquireClusterLock(configured::acquireUninterruptibly);
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        localLock.lockInterruptibly();
        acquireClusterLock(request::acquire);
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
        return tryAcquire(request, unit.toNanos(time));
    }

    @Override
    public boolean tryLock(Duration waitTime, Duration ttl) throws InterruptedException {
        boolean isAcquired = tryAcquire(requestWith(ttl), TimeUnit.NANOSECONDS.convert(waitTime));
        if (isAcquired) {
            limitOutermost(ttl);
        }
        return isAcquired;
    }

    private boolean tryAcquire(LockRequest configured, long timeout) throws InterruptedException {
        long deadline = System.nanoTime() + Math.max(timeout, 0);
        return localLock.tryLock(timeout, TimeUnit.NANOSECONDS)
                && acquireClusterLock(
                        () -> lockOrNull(configured.tryAcquire(Duration.ofNanos(deadline - System.nanoTime()))));
    }

    @Override
    public void unlock() {
        try {
            release();
        } catch (LockLostException loss) {
            throw registry.toUnlockException(loss);
        }
    }

    private void release() {
        requireOwner();
        if (localLock.getHoldCount() > 1) {
            localLock.unlock();
            return;
        }
        var heldLock = held;
        held = null;
        registry.setLocked(this, false);
        try (heldLock) {
            heldLock.check(); // Reports a loss even if renew has already done so.
        } finally {
            localLock.unlock();
        }
    }

    /** Always throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    /** Calls a task that runs under this lock. The release reports the outcome of the outermost task. */
    <T, E extends Throwable> T callTask(CheckedCallable<T, E> task) throws E {
        T result;
        try {
            result = task.call();
        } catch (Throwable error) {
            recordOutcome(error);
            throw error;
        }
        recordOutcome(null);
        return result;
    }

    private void recordOutcome(Throwable error) {
        if (localLock.getHoldCount() == 1) {
            TaskOutcomes.record(held, error);
        }
    }

    long token() {
        requireOwner();
        return held.token();
    }

    private void requireOwner() {
        if (!localLock.isHeldByCurrentThread()) {
            throw new IllegalMonitorStateException("this thread does not hold the lock " + request);
        }
    }

    /** Implements {@code renewLock}. {@code ttl} is null for the default. */
    void renew(Duration ttl) {
        requireOwner();
        if (ttl != null || hasTimeLimit) {
            limit(ttl == null ? request.ttl() : ttl);
        }
        try {
            held.check();
        } catch (LockLostException loss) {
            throw new IllegalStateException("cannot renew: " + loss.getMessage(), loss);
        }
    }

    /** Shortens the lease to an explicit TTL, so that the lock also expires sooner after a crash. */
    private LockRequest requestWith(Duration ttl) {
        var lease = ttl.compareTo(LEASE_MIN) < 0 ? LEASE_MIN : ttl;
        return lease.compareTo(request.ttl()) < 0 ? request.ttl(lease) : request;
    }

    /** Ignores the TTL of a nested call, which must not end the lock of its caller. */
    private void limitOutermost(Duration ttl) {
        if (localLock.getHoldCount() == 1) {
            limit(ttl);
        }
    }

    private void limit(Duration ttl) {
        if (hasTimeLimit || !registry.renewsExplicitTtls()) {
            hasTimeLimit = true;
            held.expireAfter(ttl);
        }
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
                hasTimeLimit = false;
                held.outliveClient();
                registry.setLocked(this, true);
            }
            return held != null;
        }
        // A new grant would let the outer call continue under a token that it never had, so a re-entry fails until the
        // last unlock. Even tryLock throws: Spring's leader election relocks to check that it is still the leader, and
        // unlocks only after an exception.
        try {
            held.check();
        } catch (LockLostException loss) {
            localLock.unlock();
            throw loss;
        }
        return true;
    }

    private static HeldLock lockOrNull(Attempt attempt) {
        return attempt.isAcquired() ? attempt.lock() : null;
    }
}
