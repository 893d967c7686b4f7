package leasehold.spring.integration;

import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.locks.Lock;
import leasehold.client.Locks;
import org.springframework.integration.support.locks.LockRegistry;

/**
 * A Spring Integration {@link LockRegistry} backed by a Leasehold cluster.
 *
 * <p>As Spring Integration expects, each lock is reentrant and owned by the thread that locked it. A lock is renewed
 * for as long as it is held. {@code unlock} throws a {@link leasehold.client.LockLostException} if the lock was lost.
 */
public final class LeaseholdLockRegistry implements LockRegistry<Lock> {
    private final Locks locks;
    private final String prefix;
    /** Weak references to the locks, by name. Aggregators use one lock per group, so unused locks must be collected. */
    private final Map<String, Entry> entries = new HashMap<>();

    private final ReferenceQueue<RegistryLock> staleEntries = new ReferenceQueue<>();
    /** Strong references to the held locks, because code may call {@link #obtain} again to unlock one. */
    private final Set<RegistryLock> locked = new HashSet<>();

    public LeaseholdLockRegistry(Locks locks) {
        this(locks, "");
    }

    /** Creates a registry that prepends {@code prefix} to all lock names, to keep them apart from other registries. */
    public LeaseholdLockRegistry(Locks locks, String prefix) {
        this.locks = locks;
        this.prefix = prefix;
    }

    /** Returns the lock for a key, which must be a string, a number or a UUID. */
    @Override
    public synchronized Lock obtain(Object lockKey) {
        if (!(lockKey instanceof CharSequence || lockKey instanceof Number || lockKey instanceof UUID)) {
            throw new IllegalArgumentException("a lock key must be a string, a number or a UUID, not " + lockKey);
        }
        for (var stale = (Entry) staleEntries.poll(); stale != null; stale = (Entry) staleEntries.poll()) {
            entries.remove(stale.name, stale);
        }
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
