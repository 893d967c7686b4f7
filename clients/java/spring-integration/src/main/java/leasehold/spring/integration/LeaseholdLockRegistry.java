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
 * The locks of a cluster for Spring Integration.
 *
 * <p>As its users expect, a lock belongs to the thread that locks it, which may lock it again. It is renewed for as long as it is
 * held. {@code unlock} throws a {@link leasehold.client.LockLostException} if it was lost before.
 */
public final class LeaseholdLockRegistry implements LockRegistry<Lock> {
    private final Locks locks;
    private final String prefix;
    /** Those that somebody uses. Aggregators have a lock for each group, so the others have to go. */
    private final Map<String, Entry> entries = new HashMap<>();

    private final ReferenceQueue<RegistryLock> collected = new ReferenceQueue<>();
    /** Those that are locked stay, because code may obtain one again to unlock it. */
    private final Set<RegistryLock> locked = new HashSet<>();

    public LeaseholdLockRegistry(Locks locks) {
        this(locks, "");
    }

    /** Begins the names of all locks with the prefix, which sets this registry apart from others. */
    public LeaseholdLockRegistry(Locks locks, String prefix) {
        this.locks = locks;
        this.prefix = prefix;
    }

    /** Returns the lock for a text, a number or a UUID. */
    @Override
    public synchronized Lock obtain(Object lockKey) {
        if (!(lockKey instanceof CharSequence || lockKey instanceof Number || lockKey instanceof UUID)) {
            throw new IllegalArgumentException("a lock key must be a string, a number or a UUID, not " + lockKey);
        }
        for (var stale = (Entry) collected.poll(); stale != null; stale = (Entry) collected.poll()) {
            entries.remove(stale.name, stale);
        }
        var name = prefix + lockKey;
        var entry = entries.get(name);
        var lock = entry == null ? null : entry.get();
        if (lock == null) {
            lock = new RegistryLock(this, locks.exclusive(name));
            entries.put(name, new Entry(name, lock, collected));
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

        Entry(String name, RegistryLock lock, ReferenceQueue<RegistryLock> collected) {
            super(lock, collected);
            this.name = name;
        }
    }
}
