package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;

/**
 * What the holds of one client share: the loop, the cluster and the limits.
 *
 * <p>All threads are daemons, and end when they have been idle for a while.
 */
final class Engine {
    /** How long a program waits for the responses to its releases. After that they go on in the background. */
    static final long RELEASE_TIMEOUT = SECONDS.toNanos(3);
    /** Long polls as plain requests, each of which takes a connection and a thread. */
    static final int LONG_POLLS_MAX = 100;

    /** Holds that await their first response. A larger burst would delay renewals, and make its own requests late. */
    private static final int STARTING_HOLDS_MAX = 1_024;

    private static final long TICK_INTERVAL = SECONDS.toNanos(1);

    final EventLoop loop;
    final Clock clock;
    final Cluster cluster;
    final Executor callbacks;
    final Actors actors = new Actors();
    final Permits startPermits;
    final Permits longPollPermits = new Permits(() -> LONG_POLLS_MAX);
    final PendingReleases pendingReleases = new PendingReleases();

    private final Set<HoldDriver> holds = ConcurrentHashMap.newKeySet();
    private final EventLoop.Timer ticker;
    private final ShutdownHook releaseOnExit;
    /** A JVM delays its exit by 300 ms while a thread is reading from a socket. */
    private final ShutdownHook disconnectOnExit;

    private volatile boolean isClosed;
    private volatile boolean isShuttingDown;

    Engine(Settings settings, EventLoop loop) {
        this.loop = loop;
        clock = loop.clock;
        cluster = new Cluster(settings, loop, longPollPermits::wakeAll);
        callbacks = new CallbackExecutor(loop);
        startPermits = new Permits(
                () -> cluster.preferred().isMultiplexed() ? STARTING_HOLDS_MAX : Endpoint.SHORT_REQUESTS_MAX);
        ticker = loop.newTimer(this::tick);
        releaseOnExit = new ShutdownHook("leasehold-shutdown", new GracefulShutdown(this, settings.shutdownGrace()));
        disconnectOnExit = new ShutdownHook("leasehold-disconnect", () -> loop.run(this::disconnectIfIdle));
    }

    Set<HoldDriver> holds() {
        return Set.copyOf(holds);
    }

    /** Registers a hold and runs its first step. Returns false for an endless wait while the JVM is shutting down. */
    boolean add(HoldDriver hold, boolean waitsForever, Runnable start) {
        if (isShuttingDown && waitsForever) {
            return false;
        }
        if (isClosed || isShuttingDown) {
            throw new IllegalStateException(
                    "cannot acquire a lock: this client is closed, or the JVM is shutting down");
        }
        loop.startTimerThread();
        holds.add(hold);
        if (isClosed) { // A concurrent close may have missed it.
            hold.abandon();
        }
        loop.run(() -> {
            start.run();
            if (!holds.isEmpty()) {
                releaseOnExit.register();
            }
            if (!ticker.isSet()) {
                ticker.setAfter(TICK_INTERVAL);
                disconnectOnExit.register();
            }
        });
        return true;
    }

    /** Call it on the loop. */
    void remove(HoldDriver hold) {
        holds.remove(hold);
        if (holds.isEmpty()) {
            releaseOnExit.unregister();
            if (isClosed) {
                loop.run(this::disconnectIfIdle);
            }
        }
    }

    /**
     * From now on, no lock can be acquired, and all waits leave their queues. Their threads go on waiting until the JVM halts:
     * an exception would only be noise in the log.
     */
    void shutDown() {
        isShuttingDown = true;
        holds().stream().filter(HoldDriver::isWaiting).forEach(HoldDriver::cancelSilently);
    }

    /** Releases all locks, and waits up to {@link #RELEASE_TIMEOUT} for those and all background releases. */
    void close() {
        isClosed = true;
        var remaining = holds();
        remaining.forEach(HoldDriver::abandon);
        long deadline = System.nanoTime() + RELEASE_TIMEOUT;
        remaining.forEach(hold -> hold.awaitFinished(deadline - System.nanoTime()));
        loop.run(this::disconnectIfIdle);
    }

    private void disconnectIfIdle() {
        if (holds.isEmpty()) {
            cluster.disconnect();
        }
    }

    /** Alarms stand still while the machine is suspended, so the tick also ensures that overdue timers run within a second. */
    private void tick() {
        ticker.setAfter(TICK_INTERVAL);
        boolean hasConnections = false;
        for (var node : cluster.nodes) {
            hasConnections |= node.closeIdle();
        }
        if (!holds.isEmpty()) {
            cluster.nodes.forEach(Node::refreshAddresses);
        } else if (!hasConnections) {
            ticker.cancel();
            disconnectOnExit.unregister();
        }
    }
}
