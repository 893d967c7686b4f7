package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Predicate;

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
    final Permits longPollPermits;
    final PendingReleases pendingReleases = new PendingReleases();
    final Map<ReentrantClusterLock.Key, ReentrantClusterLock.Entry> reentrantHolds = new ConcurrentHashMap<>();
    final GracefulShutdown shutdown;
    /** Null if the client has no hook. */
    final Reporter reporter;

    /** Replaces the network, or null. */
    private final MemoryTransport memory;

    private final Set<Query> queries = ConcurrentHashMap.newKeySet();
    private final Set<HoldDriver> holds = ConcurrentHashMap.newKeySet();
    private final EventLoop.Timer ticker;
    private final ShutdownHook releaseOnExit;
    /** Closes the connections on exit, because a thread that is blocked in a socket read delays JVM exit by 300 ms. */
    private final ShutdownHook disconnectOnExit;

    private volatile boolean isClosed;
    private volatile boolean isShuttingDown;

    Engine(Settings settings, EventLoop loop, Consumer<LockReport> hook, MemoryTransport memory) {
        this.memory = memory;
        this.loop = loop;
        clock = loop.clock;
        longPollPermits = new Permits(() -> memory == null ? LONG_POLLS_MAX : Integer.MAX_VALUE);
        cluster = new Cluster(settings, loop, longPollPermits::wakeAll);
        callbacks = new CallbackExecutor(loop);
        reporter = hook == null ? null : new Reporter(hook, callbacks);
        shutdown = new GracefulShutdown(this, settings.shutdownGrace());
        startPermits = new Permits(
                () -> cluster.preferred().isMultiplexed() ? STARTING_HOLDS_MAX : Endpoint.SHORT_REQUESTS_MAX);
        ticker = loop.newTimer(this::tick);
        releaseOnExit = new ShutdownHook("leasehold-shutdown", shutdown);
        disconnectOnExit = new ShutdownHook("leasehold-disconnect", () -> loop.run(this::disconnectIfIdle));
    }

    Set<HoldDriver> holds() {
        return Set.copyOf(holds);
    }

    boolean anyHold(Predicate<HoldDriver> predicate) {
        return holds.stream().anyMatch(predicate);
    }

    boolean isClosed() {
        return isClosed;
    }

    /** Must be called on the event loop. */
    void send(Call call) {
        if (memory == null) {
            call.node.send(call);
        } else {
            memory.send(this, call);
        }
    }

    /** Registers a query and schedules its first request, or cancels it if this client is closed. */
    void add(Query query, Runnable start) {
        loop.startTimerThread();
        queries.add(query);
        query.result.whenComplete((response, error) -> queries.remove(query));
        if (isClosed) {
            query.cancel();
        }
        loop.run(() -> {
            start.run();
            startTicker();
        });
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
            startTicker();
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

    /** Rejects new holds and queries, and cancels the running queries. */
    void rejectRequests() {
        isClosed = true;
        queries.forEach(Query::cancel);
    }

    /** Releases locks, and waits up to {@link #RELEASE_TIMEOUT} for all releases, including background ones. */
    void releaseAllExcept(Predicate<HoldDriver> isKept) {
        var remaining = holds.stream().filter(isKept.negate()).toList();
        remaining.forEach(HoldDriver::abandon);
        long deadline = System.nanoTime() + RELEASE_TIMEOUT;
        remaining.forEach(hold -> hold.awaitFinished(deadline - System.nanoTime()));
        loop.run(this::disconnectIfIdle);
        if (reporter != null) {
            reporter.flush();
        }
    }

    private void startTicker() {
        if (!ticker.isSet()) {
            ticker.setAfter(TICK_INTERVAL);
            disconnectOnExit.register();
        }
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
        if (!holds.isEmpty() || !queries.isEmpty()) {
            cluster.nodes.forEach(Node::refreshAddresses);
        } else if (!hasConnections) {
            ticker.cancel();
            disconnectOnExit.unregister();
        }
    }
}
