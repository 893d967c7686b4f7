package leasehold.shedlock;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import leasehold.client.HeldLock;
import leasehold.client.LockLostException;
import leasehold.client.LockRequest;
import leasehold.client.Locks;
import leasehold.client.RequestRejectedException;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * A ShedLock provider that holds a task's lock for as long as the task runs.
 *
 * <p>There is no need to estimate {@code lockAtMostFor}: a long task never runs twice, and after a crash the lock
 * expires after the client's TTL or {@code lockAtMostFor}, whichever is shorter. If the lock is lost, the task's thread
 * is interrupted. A task that hangs keeps its lock, unless {@link #enforcingLockAtMostFor} is used.
 *
 * <p>{@code lockAtLeastFor} is a {@linkplain LockRequest#minHold minimum hold}, so it survives a crash. If the cluster
 * rejects that, the provider logs one warning and uses {@link HeldLock#closeAfter} when the task ends. That fallback
 * does not survive a crash, lasts at least the remaining TTL if the process exits, and cannot exceed {@code ttl-max}.
 * It also applies to a {@code lockAtLeastFor} that a running task extends.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
    private static final Duration TTL_MIN = Duration.ofMillis(100);
    /** The time limit already ends the lock, so the TTL can be long enough to tolerate a slow response. */
    private static final Duration TTL_MIN_WITH_TIME_LIMIT = Duration.ofSeconds(2);

    private static final System.Logger LOGGER = System.getLogger("leasehold.shedlock");

    private final Locks locks;
    private final boolean hasTimeLimit;
    /** The reasons for rejecting a minimum hold that have been logged. */
    private final Set<String> loggedReasons = ConcurrentHashMap.newKeySet();

    public LeaseholdLockProvider(Locks locks) {
        this(locks, false);
    }

    private LeaseholdLockProvider(Locks locks, boolean hasTimeLimit) {
        this.locks = locks;
        this.hasTimeLimit = hasTimeLimit;
    }

    /**
     * Returns a provider that releases a lock after {@code lockAtMostFor}, as ShedLock's own providers do. The task is
     * not interrupted then, so it may overlap with its next run.
     */
    public static LeaseholdLockProvider enforcingLockAtMostFor(Locks locks) {
        return new LeaseholdLockProvider(locks, true);
    }

    /**
     * Returns the fencing token of the lock that the current thread's task runs under. Like ShedLock's
     * {@code LockAssert}, this works only in the thread that acquired the lock, so pass the token to other threads.
     *
     * <p>A task that has lost its lock still gets its own token, which the storage rejects once a successor has used a
     * higher one. The token is available until the lock is unlocked, or an attempt to extend it fails.
     *
     * @param name the name of the lock, as in {@code @SchedulerLock}
     * @throws IllegalStateException if the current thread has not acquired that lock from a Leasehold provider
     */
    public static long token(String name) {
        return ThreadGrant.find(name)
                .orElseThrow(() -> new IllegalStateException("this thread does not hold the lock \"" + name
                        + "\": get the token in the thread of the locked task, before it ends"))
                .lock
                .token();
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        var request = locks.exclusive(configuration.getName());
        var ttl = Collections.max(
                List.of(configuration.getLockAtMostFor(), hasTimeLimit ? TTL_MIN_WITH_TIME_LIMIT : TTL_MIN));
        if (ttl.compareTo(request.ttl()) < 0) {
            request = request.ttl(ttl);
        }
        try {
            return tryLock(configuration, request, configuration.getLockAtLeastFor());
        } catch (RequestRejectedException rejected) {
            if (!rejected.getMessage().contains("min_hold_ms")) {
                throw rejected;
            }
            if (loggedReasons.add(rejected.reason())) {
                LOGGER.log(
                        System.Logger.Level.WARNING,
                        "continuing without a minimum hold, so lockAtLeastFor does not survive a crash, can last for "
                                + "the whole TTL, and cannot exceed ttl-max: " + rejected.getMessage());
            }
            return tryLock(configuration, request, Duration.ZERO);
        }
    }

    private Optional<SimpleLock> tryLock(LockConfiguration configuration, LockRequest request, Duration minHold) {
        var attempt = request.minHold(minHold).tryAcquire();
        if (!attempt.isAcquired()) {
            return Optional.empty();
        }
        // Spring may close the client before its scheduler has finished the running tasks.
        var lock = attempt.lock().outliveClient().interruptOnLoss();
        return Optional.of(new TaskLock(configuration, ThreadGrant.add(configuration.getName(), lock), minHold));
    }

    private final class TaskLock extends AbstractSimpleLock {
        private final ThreadGrant grant;
        private final long start = System.nanoTime();
        /** The minimum hold that remained at {@link #start}. */
        private final Duration minHold;

        TaskLock(LockConfiguration configuration, ThreadGrant grant, Duration minHold) {
            super(configuration);
            this.grant = grant;
            this.minHold = minHold;
            grant.setHandle(this);
            if (hasTimeLimit) {
                grant.lock.expireAfter(configuration.getLockAtMostFor());
            }
        }

        @Override
        protected void doUnlock() {
            grant.remove();
            // The minimum hold falls short if the cluster rejected it, or the task has extended lockAtLeastFor.
            var atLeast = lockConfiguration.getLockAtLeastFor();
            try {
                grant.lock.closeAfter(atLeast.compareTo(minHold) > 0 ? remainderOf(atLeast) : Duration.ZERO);
            } catch (LockLostException lost) {
                if (!hasTimeLimit
                        || !remainderOf(lockConfiguration.getLockAtMostFor()).isNegative()) {
                    throw lost;
                }
                LOGGER.log(System.Logger.Level.WARNING, "a task exceeded lockAtMostFor: " + lost.getMessage());
            }
        }

        /** Sends no request, because the client renews the lock automatically. */
        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration configuration) {
            var extended = new TaskLock(configuration, grant, remainderOf(minHold));
            if (grant.lock.isHeld()) {
                return Optional.of(extended);
            }
            grant.remove(); // ShedLock invalidates this object, so doUnlock is never called.
            return Optional.empty();
        }

        private Duration remainderOf(Duration duration) {
            return duration.minusNanos(System.nanoTime() - start);
        }
    }
}
