package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Predicate;
import leasehold.client.internal.common.CallbackExecutor;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Permits;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.connection.Cluster;
import leasehold.client.internal.connection.Query;
import leasehold.client.internal.selection.Constants;

/**
 * The state shared by all holds of a client: the event loop, the cluster and the concurrency limits.
 *
 * <p>All worker threads are daemon threads, and exit after an idle timeout or when the client is closed.
 */
public final class Engine {
    /**
     * How long an acquire that the JVM's shutdown ends stays blocked. The JVM has usually halted by then, so the log
     * gets no stack trace. It cannot stay blocked for ever, because another hook may be waiting for its thread.
     */
    static final long SHUTDOWN_ERROR_DELAY = SECONDS.toNanos(1);

    private static final long TICK_INTERVAL = SECONDS.toNanos(1);

    public final Settings settings;
    public final Cluster cluster;
    public final Executor callbacks;
    public final Actors actors = new Actors();
    public final Containers containers = new Containers();
    public final GracefulShutdown shutdown;

    final EventLoop loop;
    final Clock clock;
    /** Limits the holds that await their first response. A larger burst would delay renewals, and cause timeouts. */
    final Permits<HoldDriver> startPermits;
    /** Limits the long polls over plain HTTP. Each one occupies a connection and a thread. */
    final Permits<HoldDriver> longPollPermits = new Permits<>(() -> Constants.LONG_POLLS_MAX, HoldDriver::wake);

    final PendingReleases pendingReleases = new PendingReleases();
    final SelfWaitWarning selfWaits;
    /** Null if the client has no hook. */
    final Reporter reporter;

    private final boolean ownsLoop;
    private final Set<Query> queries = ConcurrentHashMap.newKeySet();
    private final Set<HoldHandle> holds = ConcurrentHashMap.newKeySet();
    private final EventLoop.Timer ticker;
    private final ShutdownHook stopWorkOnExit;
    /** Closes the connections on exit, because a thread that is blocked in a socket read delays JVM exit by 300 ms. */
    private final ShutdownHook disconnectOnExit;

    private volatile boolean isClosed;
    private volatile boolean isShuttingDown;

    /** {@code hook} and {@code memory} may be null. */
    public Engine(Settings settings, EventLoop loop, Consumer<Reporter.Report> hook, InMemoryCluster memory) {
        this.settings = settings;
        this.loop = loop;
        ownsLoop = memory == null;
        clock = loop.clock;
        Consumer<Call> inMemory = memory == null ? null : call -> memory.send(this, call);
        cluster = new Cluster(settings.nodes(), settings.token(), loop, inMemory, longPollPermits::wakeAll);
        callbacks = new CallbackExecutor(loop);
        reporter = hook == null ? null : new Reporter(hook, callbacks);
        shutdown = new GracefulShutdown(this);
        startPermits = new Permits<>(
                () -> cluster.current().hasOpenWebSocket()
                        ? Constants.STARTING_HOLDS_MAX
                        : Constants.PLAIN_STARTING_HOLDS_MAX,
                HoldDriver::wake);
        selfWaits = new SelfWaitWarning(this);
        ticker = loop.newTimer(this::tick);
        stopWorkOnExit = new ShutdownHook("leasehold-shutdown", shutdown);
        disconnectOnExit = new ShutdownHook("leasehold-disconnect", () -> loop.run(this::disconnectIfIdle));
    }

    public Set<HoldHandle> holds() {
        return Set.copyOf(holds);
    }

    boolean anyHold(Predicate<HoldHandle> predicate) {
        return holds.stream().anyMatch(predicate);
    }

    /** Returns false for a client of the fake. */
    boolean isReal() {
        return ownsLoop;
    }

    public boolean isClosed() {
        return isClosed;
    }

    /** Registers a query and schedules its first request, or cancels it if this client is closed. */
    public void start(Query query) {
        loop.startTimerThread();
        queries.add(query);
        query.result.whenComplete((response, error) -> queries.remove(query));
        if (isClosed) {
            query.result.cancel(false);
        }
        loop.run(() -> {
            query.start();
            startTicker();
        });
    }

    /** Runs a task on a callback thread, after a delay in nanoseconds. */
    public void runLater(long delay, Runnable task) {
        loop.run(() -> loop.newTimer(() -> callbacks.execute(task)).setAfter(delay));
    }

    /** Registers a hold and schedules its first step. */
    void add(HoldHandle hold, boolean blocksForever, Runnable start) {
        if (isShuttingDown && blocksForever) {
            var delayed = new CompletableFuture<Void>();
            runLater(SHUTDOWN_ERROR_DELAY, () -> delayed.complete(null));
            delayed.join();
        }
        if (isClosed || isShuttingDown) {
            throw new IllegalStateException(
                    "cannot acquire a lock: this client is closed, or the JVM is shutting down");
        }
        loop.startTimerThread();
        holds.add(hold);
        if (isClosed) { // A concurrent close() may have missed this hold.
            hold.abandonWait();
        } else if (isShuttingDown) {
            hold.cancelForShutdown();
        }
        loop.run(() -> {
            start.run();
            if (!holds.isEmpty()) {
                stopWorkOnExit.register();
            }
            startTicker();
        });
    }

    /** Must be called on the event loop. */
    void remove(HoldHandle hold) {
        holds.remove(hold);
        if (holds.isEmpty()) {
            stopWorkOnExit.unregister();
            if (isClosed) {
                loop.run(this::disconnectIfIdle);
            }
        }
    }

    /** Rejects new holds and cancels all waits. */
    void shutDown() {
        isShuttingDown = true;
        holds().stream().filter(HoldHandle::isWaiting).forEach(HoldHandle::cancelForShutdown);
    }

    /** Rejects new holds and queries, and cancels the running queries. */
    void rejectRequests() {
        isClosed = true;
        queries.forEach(query -> query.result.cancel(false));
    }

    /** Waits up to {@link Constants#RELEASE_WAIT} for the releases that have begun, including background ones. */
    void awaitPendingReleases() {
        var remaining = holds.stream().filter(hold -> !hold.isOpen()).toList();
        long deadline = System.nanoTime() + Constants.RELEASE_WAIT;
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

    private void stopTicker() {
        ticker.cancel();
        selfWaits.cancel();
        disconnectOnExit.unregister();
    }

    private void disconnectIfIdle() {
        if (holds.isEmpty()) {
            cluster.disconnect();
            if (isClosed) {
                stopTicker();
            }
            if (isClosed && ownsLoop) {
                loop.stopIdleThreads();
            }
        }
    }

    /**
     * Closes idle connections. The scheduler's clock stops while the machine is suspended, so the tick also ensures
     * that overdue timers run within a second of resuming.
     */
    private void tick() {
        ticker.setAfter(TICK_INTERVAL);
        if (!cluster.closeIdle() && holds.isEmpty() && queries.isEmpty()) {
            stopTicker();
        }
    }
}
