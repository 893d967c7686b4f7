package leasehold.shedlock;

import java.lang.ref.WeakReference;
import java.util.Deque;
import java.util.Optional;
import java.util.concurrent.ConcurrentLinkedDeque;
import leasehold.client.HeldLock;
import net.javacrumbs.shedlock.core.SimpleLock;

/** A grant whose token the acquiring thread can look up. Any thread may extend or remove it. */
final class ThreadGrant {
    /** Newest first. A name occurs twice only if the thread acquired it again after a loss. */
    private static final ThreadLocal<Deque<ThreadGrant>> GRANTS = ThreadLocal.withInitial(ConcurrentLinkedDeque::new);

    final HeldLock lock;
    private final String name;
    private final Deque<ThreadGrant> grantsOfThread = GRANTS.get();
    /** The object that can unlock this grant. */
    private volatile WeakReference<SimpleLock> handle = new WeakReference<>(null);

    private ThreadGrant(String name, HeldLock lock) {
        this.name = name;
        this.lock = lock;
    }

    static ThreadGrant add(String name, HeldLock lock) {
        var grant = new ThreadGrant(name, lock);
        // Some callers never unlock, and leave the lock to expire. Their grants must not accumulate.
        grant.grantsOfThread.removeIf(other -> other.handle.refersTo(null) && !other.lock.isHeld());
        grant.grantsOfThread.addFirst(grant);
        return grant;
    }

    static Optional<ThreadGrant> find(String name) {
        return GRANTS.get().stream().filter(grant -> grant.name.equals(name)).findFirst();
    }

    void setHandle(SimpleLock simpleLock) {
        handle = new WeakReference<>(simpleLock);
    }

    void remove() {
        grantsOfThread.remove(this);
    }
}
