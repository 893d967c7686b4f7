package leasehold.spring.integration;

import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.Lock;
import leasehold.client.LockLostException;
import leasehold.client.Locks;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationContextAware;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;
import org.springframework.scheduling.TaskScheduler;

/**
 * A Spring Integration {@link LockRegistry} backed by a Leasehold cluster.
 *
 * <p>As Spring Integration expects, each lock is reentrant and owned by the thread that locked it. A lock is renewed
 * for as long as it is held, unless it is given an explicit TTL. If the lock was lost, {@code unlock} throws a
 * {@link LockLostException}, but see {@link #setConcurrentModificationOnLoss}.
 *
 * <p>The lock's history shows whether the task of an outermost {@code executeLocked} has returned or thrown. A task
 * that a shutdown interrupts keeps its lock until the process ends, because other threads may still be doing its work.
 */
public final class LeaseholdLockRegistry
        implements ExpirableLockRegistry<Lock>, RenewableLockRegistry<Lock>, ApplicationContextAware {
    private final Locks locks;
    private final String prefix;
    /** Weak references to the locks, by name. Aggregators use one lock per group, so unused locks must be collected. */
    private final Map<String, Entry> entries = new HashMap<>();

    private final ReferenceQueue<RegistryLock> staleEntries = new ReferenceQueue<>();
    /** Strong references to the held locks, because code may call {@link #obtain} again to unlock one. */
    private final Set<RegistryLock> locked = new HashSet<>();

    private volatile boolean isConcurrentModificationOnLoss;
    private volatile boolean renewsExplicitTtls;

    public LeaseholdLockRegistry(Locks locks) {
        this(locks, "");
    }

    /** Creates a registry that prepends {@code prefix} to all lock names, to keep them apart from other registries. */
    public LeaseholdLockRegistry(Locks locks, String prefix) {
        this.locks = locks;
        this.prefix = prefix;
    }

    /**
     * Sets whether {@code unlock} reports a loss as Spring's own registries do: with a
     * {@link ConcurrentModificationException}, whose cause is the {@link LockLostException}. Default: false.
     */
    public void setConcurrentModificationOnLoss(boolean isEnabled) {
        isConcurrentModificationOnLoss = isEnabled;
    }

    /** Spring calls this, so that the client learns when the context shuts down. */
    @Override
    public void setApplicationContext(ApplicationContext context) {
        if (context instanceof ConfigurableApplicationContext configurable) {
            ContextListener.watch(configurable, locks);
        }
    }

    /** Enables automatic renewal for locks with an explicit TTL, too. Renewals use the client's own threads. */
    @Override
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        renewsExplicitTtls = scheduler != null;
    }

    /** Returns the lock for a key, which must be a string, a number or a UUID. */
    @Override
    public DistributedLock obtain(Object lockKey) {
        return lockFor(lockKey);
    }

    @Override
    public <E extends Throwable> void executeLocked(Object lockKey, CheckedRunnable<E> task)
            throws E, InterruptedException {
        executeLocked(lockKey, toCallable(task));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object lockKey, CheckedCallable<T, E> task)
            throws E, InterruptedException {
        return ExpirableLockRegistry.super.executeLocked(lockKey, reportingOutcome(lockKey, task));
    }

    @Override
    public <E extends Throwable> void executeLocked(Object lockKey, Duration waitTime, CheckedRunnable<E> task)
            throws E, InterruptedException, TimeoutException {
        executeLocked(lockKey, waitTime, toCallable(task));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object lockKey, Duration waitTime, CheckedCallable<T, E> task)
            throws E, InterruptedException, TimeoutException {
        return ExpirableLockRegistry.super.executeLocked(lockKey, waitTime, reportingOutcome(lockKey, task));
    }

    /**
     * Returns the fencing token of the current thread's lock for a key. Nested calls share one token. A leader gets
     * its token in {@code onGranted}, which runs in the thread that holds the lock.
     *
     * <p>A thread that has lost its lock still gets its own token until it unlocks. The storage rejects that token once
     * a successor has used a higher one.
     *
     * @throws IllegalMonitorStateException if the current thread has not locked the lock
     */
    public long token(Object lockKey) {
        return lockFor(lockKey).token();
    }

    /**
     * Checks that the lock is still held. A lock with an explicit TTL then expires after the client's TTL.
     *
     * @throws IllegalMonitorStateException if the current thread has not locked the lock
     * @throws IllegalStateException if the lock was lost
     */
    @Override
    public void renewLock(Object lockKey) {
        lockFor(lockKey).renew(null);
    }

    /** Like {@link #renewLock(Object)}, but the lock expires after {@code ttl}. */
    @Override
    public void renewLock(Object lockKey, Duration ttl) {
        lockFor(lockKey).renew(Objects.requireNonNull(ttl, "ttl"));
    }

    /** Removes the entries of garbage-collected locks, whatever their age. {@link #obtain} does so, too. */
    @Override
    public void expireUnusedOlderThan(long age) {
        removeStaleEntries();
    }

    boolean renewsExplicitTtls() {
        return renewsExplicitTtls;
    }

    RuntimeException toUnlockException(LockLostException lost) {
        return isConcurrentModificationOnLoss ? new ConcurrentModificationException(lost.getMessage(), lost) : lost;
    }

    private <T, E extends Throwable> CheckedCallable<T, E> reportingOutcome(
            Object lockKey, CheckedCallable<T, E> task) {
        var lock = lockFor(lockKey);
        return () -> lock.callTask(task);
    }

    private static <E extends Throwable> CheckedCallable<Void, E> toCallable(CheckedRunnable<E> task) {
        return () -> {
            task.run();
            return null;
        };
    }

    private synchronized void removeStaleEntries() {
        for (var stale = (Entry) staleEntries.poll(); stale != null; stale = (Entry) staleEntries.poll()) {
            entries.remove(stale.name, stale);
        }
    }

    private synchronized RegistryLock lockFor(Object lockKey) {
        if (!(lockKey instanceof CharSequence || lockKey instanceof Number || lockKey instanceof UUID)) {
            throw new IllegalArgumentException("a lock key must be a string, a number or a UUID, not " + lockKey);
        }
        removeStaleEntries();
        var name = prefix + lockKey;
        var entry = entries.get(name);
        var lock = entry == null ? null : entry.get();
        if (lock == null) {
            lock = new RegistryLock(this, locks.exclusive(name));
            entries.put(name, new Entry(name, lock, staleEntries));
        }
        return lock;
    }

    synchronized void setLocked(RegistryLock lock, boolean isLocked) {
        if (isLocked) {
            locked.add(lock);
        } else {
            locked.remove(lock);
        }
    }

    private static final class Entry extends WeakReference<RegistryLock> {
        private final String name;

        Entry(String name, RegistryLock lock, ReferenceQueue<RegistryLock> staleEntries) {
            super(lock, staleEntries);
            this.name = name;
        }
    }
}
