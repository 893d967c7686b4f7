package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The nodes of a cluster, and the thread that keeps all locks taken through them.
 *
 * <p>All threads are daemons, and end when they have had nothing to do for a while.
 */
final class Engine {
    private static final long IDLE_S = 10;
    /** How long a program waits for the answers to its releases. After that they go on in the background. */
    static final long RELEASE_MAX = SECONDS.toNanos(3);

    private static final long WATCH = SECONDS.toNanos(1);
    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    final Clock clock;
    final List<Node> nodes;
    final Actors actors = new Actors();
    /** Used by the thread of the engine alone. */
    final Waits waits = new Waits();
    /** Runs what may block: requests, look-ups of names, and callbacks of the user. */
    final Executor workers;

    private final ScheduledThreadPoolExecutor thread;
    private final Set<Keeper> holds = ConcurrentHashMap.newKeySet();
    private final Shutdown shutdown;
    private volatile int first;
    private volatile boolean isClosed;
    private volatile boolean isShuttingDown;
    private boolean isWatching;
    private long offset;

    Engine(Settings settings, Clock clock) {
        this.clock = clock;
        workers = new ThreadPoolExecutor(
                0, Integer.MAX_VALUE, IDLE_S, SECONDS, new SynchronousQueue<>(), threads("leasehold-worker-"));
        thread = new ScheduledThreadPoolExecutor(1, threads("leasehold-"));
        thread.setKeepAliveTime(IDLE_S, SECONDS);
        thread.allowCoreThreadTimeOut(true);
        thread.setRemoveOnCancelPolicy(true);
        nodes = settings.nodes().stream()
                .map(address -> new Node(address, settings.token(), workers))
                .toList();
        first = ThreadLocalRandom.current().nextInt(nodes.size());
        shutdown = new Shutdown(this, settings.shutdownGrace());
    }

    /** The node that answered last. New holds begin there. */
    int first() {
        return first;
    }

    void setFirst(int node) {
        first = node;
    }

    /** Runs something in the thread of the engine. */
    void run(Runnable task) {
        schedule(task, 0);
    }

    /** Returns what calls it off. */
    Runnable schedule(Runnable task, long delay) {
        var scheduled = thread.schedule(() -> guard(task), Math.max(delay, 0), NANOSECONDS);
        return () -> scheduled.cancel(false);
    }

    Set<Keeper> holds() {
        return Set.copyOf(holds);
    }

    /** Begins to keep a hold. Returns false if that makes no sense any more, because the JVM is shutting down. */
    boolean add(Keeper hold, boolean waits) {
        if (isShuttingDown && waits) {
            return false;
        }
        if (isClosed || isShuttingDown) {
            throw new IllegalStateException(
                    "cannot acquire a lock: this client is closed, or the JVM is shutting down");
        }
        holds.add(hold);
        if (isClosed) { // Then nobody may have seen it.
            hold.abandon();
        }
        run(() -> {
            shutdown.arm();
            if (!isWatching) {
                isWatching = true;
                offset = clock.now() - System.nanoTime();
                schedule(this::watch, WATCH);
            }
        });
        return true;
    }

    void remove(Keeper hold) {
        holds.remove(hold);
        if (holds.isEmpty()) {
            shutdown.disarm();
        }
    }

    /**
     * From now on, no lock can be acquired, and all waits leave their queues. Their threads go on waiting until the JVM halts:
     * an exception would only be noise in the log.
     */
    void shutDown() {
        isShuttingDown = true;
        holds().stream().filter(Keeper::isWaiting).forEach(Keeper::leaveSilently);
    }

    /** Releases all locks, and waits for the answers, but not for long. */
    void close() {
        isClosed = true;
        var left = holds();
        left.forEach(Keeper::abandon);
        long end = System.nanoTime() + RELEASE_MAX;
        left.forEach(hold -> hold.awaitOver(end - System.nanoTime()));
    }

    /** Timers stand still while the machine is suspended, so this notices it within a second. */
    private void watch() {
        long suspended = clock.now() - System.nanoTime() - offset;
        if (suspended > Clock.NOISE) {
            offset += suspended;
            holds.forEach(Keeper::wake);
        }
        boolean hasConnections = false;
        for (var node : nodes) {
            hasConnections |= node.tidy();
        }
        isWatching = hasConnections || !holds.isEmpty();
        if (isWatching) {
            schedule(this::watch, WATCH);
        }
        if (!holds.isEmpty()) {
            nodes.forEach(Node::lookUp);
        }
    }

    private static void guard(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error problem) {
            LOGGER.log(System.Logger.Level.ERROR, "a background task failed: locks might not be renewed", problem);
        }
    }

    private static ThreadFactory threads(String prefix) {
        var count = new AtomicInteger();
        return task -> {
            var thread = new Thread(null, task, prefix + count.incrementAndGet(), 0, false);
            thread.setDaemon(true);
            thread.setContextClassLoader(Engine.class.getClassLoader());
            return thread;
        };
    }
}
