package leasehold.shedlock;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import leasehold.client.Attempt;
import leasehold.client.HeldLock;
import leasehold.client.LockLostException;
import leasehold.client.LockRequest;
import leasehold.client.Locks;
import leasehold.client.RequestRejectedException;
import leasehold.client.internal.hold.TaskOutcomes;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ConfigurableApplicationContext;

/**
 * A ShedLock provider that holds a task's lock for as long as the task runs.
 *
 * <p>There is no need to estimate {@code lockAtMostFor}: a long task never runs twice, and after a crash the lock
 * expires after the client's TTL or {@code lockAtMostFor}, whichever is shorter. If the lock is lost, the task's thread
 * is interrupted. A task that hangs keeps its lock, unless {@link #enforcingLockAtMostFor} is used.
 *
 * <p>{@code lockAtLeastFor} is a {@linkplain LockRequest#minHold minimum hold}, so it survives a crash. If the cluster
 * rejects it, {@link #lock} throws, and the task does not run. A running task can extend {@code lockAtLeastFor}. The
 * extension applies with {@link HeldLock#closeAfter} when the task ends, so it does not survive a crash, and is limited
 * to one day and to {@code ttl-max}.
 *
 * <p>ShedLock does not report how a task has ended. A task therefore counts as interrupted if it is still running when
 * Spring stops waiting for it, or the JVM exits without such a wait. Other threads may still be doing its work, so its
 * lock is renewed until the process ends.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
    private static final Duration TTL_MIN = Duration.ofMillis(100);
    /** The time limit already ends the lock, so the TTL can be long enough to tolerate a slow response. */
    private static final Duration TTL_MIN_WITH_TIME_LIMIT = Duration.ofSeconds(2);

    private static final System.Logger LOGGER = System.getLogger("leasehold.shedlock");

    private final Locks locks;
    private final boolean hasTimeLimit;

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
     * Spring calls this if the provider is a bean. The provider also works without Spring: the JVM ignores an annotation
     * whose class is missing, and the erased signature names no class of Spring, so reflection loads none either.
     */
    @Autowired
    void watchContext(Optional<ConfigurableApplicationContext> context) {
        if (context.isPresent()) {
            ContextListener.watch(context.get(), locks);
        }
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
        var minHold = configuration.getLockAtLeastFor();
        var attempt = tryAcquire(request, minHold);
        if (!attempt.isAcquired()) {
            return Optional.empty();
        }
        // Spring may close the client before its scheduler has finished the running tasks.
        var lock = attempt.lock().outliveClient().interruptOnLoss();
        return Optional.of(new TaskLock(configuration, ThreadGrant.add(configuration.getName(), lock), minHold));
    }

    private static Attempt tryAcquire(LockRequest request, Duration minHold) {
        try {
            return request.minHold(minHold).tryAcquire();
        } catch (RequestRejectedException rejected) {
            if (minHold.isZero() || !rejected.reason().equals("INVALID_FIELD")) {
                throw rejected;
            }
            // The cluster's message names a field of the request, which the application knows by ShedLock's name.
            throw new LockException(
                    rejected.getMessage() + "; min_hold_ms is the task's lockAtLeastFor, " + minHold
                            + ": if it exceeds ttl-max, shorten it, or run `leasehold limits set ttl-max=DURATION`",
                    rejected);
        }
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
            try {
                grant.lock.closeAfter(closeDelay());
            } catch (LockLostException lost) {
                if (!hasTimeLimit
                        || !remainderOf(lockConfiguration.getLockAtMostFor()).isNegative()) {
                    throw lost;
                }
                LOGGER.log(System.Logger.Level.WARNING, "a task exceeded lockAtMostFor: " + lost.getMessage());
            }
        }

        /**
         * Returns what remains of an extended {@code lockAtLeastFor}, which the minimum hold does not cover. A delay
         * would release the lock of an interrupted task, whose work may outlast it.
         */
        private Duration closeDelay() {
            var atLeast = lockConfiguration.getLockAtLeastFor();
            if (atLeast.compareTo(minHold) <= 0 || TaskOutcomes.countsAsInterrupted(grant.lock)) {
                return Duration.ZERO;
            }
            return remainderOf(atLeast);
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
