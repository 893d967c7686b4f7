package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;

/**
 * The state shared by all holds of a client: the event loop, the cluster and the concurrency limits.
 *
 * <p>All worker threads are daemon threads, and exit after an idle timeout.
 */
final class Engine {
    /** How long a caller waits for a release to be confirmed. After that, the release continues in the background. */
    static final long RELEASE_TIMEOUT = SECONDS.toNanos(3);
    /** The maximum number of long polls over plain HTTP. Each one occupies a connection and a thread. */
    static final int LONG_POLLS_MAX = 100;

    /**
     * The maximum number of holds awaiting their first response. A larger burst would delay renewals, and its own
     * requests would time out.
     */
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
    /** Closes the connections on exit, because a thread that is blocked in a socket read delays JVM exit by 300 ms. */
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

    /**
     * Registers a hold and schedules its first step. Returns false, without registering the hold, if it has no timeout
     * and the JVM is shutting down.
     */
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
        if (isClosed) { // A concurrent close() may have missed this hold.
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

    /** Must be called on the event loop. */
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
     * Rejects new holds and cancels all waits. The waiting threads stay blocked until the JVM halts, because an
     * exception would only add noise to the log.
     */
    void shutDown() {
        isShuttingDown = true;
        holds().stream().filter(HoldDriver::isWaiting).forEach(HoldDriver::cancelSilently);
    }

    /** Releases all locks, and waits up to {@link #RELEASE_TIMEOUT} for all releases, including background ones. */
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

    /**
     * Closes idle connections and refreshes addresses. The scheduler's clock stops while the machine is suspended, so
     * the tick also ensures that overdue timers run within a second of resuming.
     */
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
