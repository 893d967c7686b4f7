package leasehold.shedlock;

import java.time.Duration;
import java.util.Optional;
import leasehold.client.HeldLock;
import leasehold.client.Locks;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * A ShedLock provider that holds a task's lock for as long as the task runs.
 *
 * <p>There is no need to estimate {@code lockAtMostFor}: a long task never runs twice, and after a crash the lock
 * expires after the client's TTL or {@code lockAtMostFor}, whichever is shorter. If the lock is lost, the task's thread
 * is interrupted.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
    private static final Duration TTL_MIN = Duration.ofMillis(100);

    private final Locks locks;

    public LeaseholdLockProvider(Locks locks) {
        this.locks = locks;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        var request = locks.exclusive(configuration.getName());
        var lockAtMostFor = configuration.getLockAtMostFor();
        if (lockAtMostFor.compareTo(request.ttl()) < 0) {
            request = request.ttl(lockAtMostFor.compareTo(TTL_MIN) < 0 ? TTL_MIN : lockAtMostFor);
        }
        long start = System.nanoTime();
        var attempt = request.tryAcquire();
        return attempt.isAcquired()
                ? Optional.of(new TaskLock(configuration, attempt.lock().interruptOnLoss(), start))
                : Optional.empty();
    }

    private static final class TaskLock extends AbstractSimpleLock {
        private final HeldLock lock;
        private final long start;

        TaskLock(LockConfiguration configuration, HeldLock lock, long start) {
            super(configuration);
            this.lock = lock;
            this.start = start;
        }

        @Override
        protected void doUnlock() {
            // Scheduler clocks differ, so without this delay a short task could run again on another machine.
            lock.closeAfter(lockConfiguration.getLockAtLeastFor().minusNanos(System.nanoTime() - start));
        }

        /** Sends no request, because the client renews the lock automatically. */
        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration configuration) {
            return lock.isHeld() ? Optional.of(new TaskLock(configuration, lock, System.nanoTime())) : Optional.empty();
        }
    }
}
