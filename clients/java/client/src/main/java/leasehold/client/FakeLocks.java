package leasehold.client;

import java.time.Duration;
import java.util.Map;
import leasehold.client.internal.testing.MemoryTransport;

/**
 * An in-memory cluster for unit tests. Its clients are ordinary {@link Locks} that open no sockets.
 *
 * <p>It runs in real time and has a single namespace. It validates requests as a node does, but does not simulate
 * access control or quotas.
 */
public final class FakeLocks implements AutoCloseable {
    private final MemoryTransport transport = new MemoryTransport();
    private final Locks locks = builder().build();

    /** Creates a cluster in which all locks are free. */
    public FakeLocks() {}

    /** Returns the client to pass to the code under test. */
    public Locks locks() {
        return locks;
    }

    /** Returns a builder for another client of this cluster. It ignores the environment. */
    public Locks.Builder builder() {
        return new Locks.Builder(Map.of(), transport).owner("test").shutdownGrace(Duration.ZERO);
    }

    /** Gives the lock to the owner {@code another-client} until {@link #makeFree}. Its current holders lose it. */
    public void makeBusy(String name) {
        transport.modify(table -> {
            table.makeFree(name);
            table.occupy(name);
            return true;
        });
    }

    /**
     * Ends the lock's grants, including that of {@link #makeBusy}, its reservations and its lock delay. Waiters then
     * proceed.
     */
    public void makeFree(String name) {
        transport.modify(table -> table.makeFree(name));
    }

    /**
     * Force-releases the lock, which starts its lock delay. When this method returns, {@link HeldLock#isHeld} is false
     * for its holders.
     *
     * @throws IllegalStateException if the lock is not held
     */
    public void lose(String name) {
        if (!transport.modify(table -> table.isHeld(name) && table.forceRelease(name))) {
            throw new IllegalStateException("cannot lose \"" + name + "\": it is not held; acquire it first");
        }
    }

    /**
     * Closes the client that {@link #locks} returns. The locks that a test has left behind expire after 30 s, so that
     * their renewals do not accumulate in a test suite.
     */
    @Override
    public void close() {
        locks.close();
        locks.expireSignaledLocks();
        transport.loop().run(transport.loop()::stopIdleThreads);
    }
}
