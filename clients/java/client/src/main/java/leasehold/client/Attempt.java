package leasehold.client;

import java.util.Optional;

/**
 * The result of a {@code tryAcquire}: either the lock, or the reason why it was not acquired. Closing an attempt
 * releases the lock, if it was acquired.
 */
public final class Attempt implements AutoCloseable {
    private final HeldLock lock;
    private final Refusal refusal;

    Attempt(HeldLock lock, Refusal refusal) {
        this.lock = lock;
        this.refusal = refusal;
    }

    public boolean isAcquired() {
        return lock != null;
    }

    /**
     * Returns the acquired lock.
     *
     * @throws LockNotAcquiredException if the lock was not acquired
     */
    public HeldLock lock() {
        if (lock == null) {
            throw new LockNotAcquiredException(refusal);
        }
        return lock;
    }

    /** Returns the lock's holders and number of waiters, or an empty optional if the lock was acquired. */
    public Optional<Refusal> refusal() {
        return Optional.ofNullable(refusal);
    }

    /** Releases the lock as {@link HeldLock#close} does, if it was acquired. */
    @Override
    public void close() {
        if (lock != null) {
            lock.close();
        }
    }

    /** Returns a message such as {@code orders is held by web@host-2:4711, 3 waiting}. */
    @Override
    public String toString() {
        return lock == null ? refusal.toString() : "acquired " + lock;
    }
}
