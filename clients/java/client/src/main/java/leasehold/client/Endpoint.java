package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.InetAddress;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Executor;

/**
 * One IP address of a node, with its health and its pool of idle HTTP connections. The pool is thread-safe; everything
 * else is confined to the event loop.
 */
final class Endpoint {
    /** The maximum number of concurrent plain HTTP requests, excluding long polls. */
    static final int SHORT_REQUESTS_MAX = 50;

    private static final int IDLE_CONNECTIONS_MAX = 16;
    private static final long UPGRADE_BACKOFF = SECONDS.toNanos(10);
    private static final long UPGRADE_BACKOFF_AFTER_OUTAGE = SECONDS.toNanos(1);

    private record IdleConnection(TcpConnection connection, long since) {}

    final InetAddress ip;
    final BoundedExecutor shortRequests;
    /** Whether requests use plain HTTP because the last WebSocket upgrade failed or is overdue. */
    boolean usesFallback;
    /** The number of WebSocket messages and plain HTTP responses received. */
    long receivedCount;

    long demotedAt = -Hold.NEVER;

    private final Deque<IdleConnection> idle = new ArrayDeque<>();
    private long upgradeAttemptedAt;
    private long upgradeBackoff;

    Endpoint(InetAddress ip, Executor threads) {
        this.ip = ip;
        shortRequests = new BoundedExecutor(SHORT_REQUESTS_MAX, threads);
    }

    boolean mayUpgrade(long now) {
        return !usesFallback || now - upgradeAttemptedAt >= upgradeBackoff;
    }

    void recordUpgradeAttempt(long now) {
        upgradeAttemptedAt = now;
        upgradeBackoff = UPGRADE_BACKOFF;
    }

    /** Shortens the upgrade backoff. If plain HTTP fails too, the failed upgrade was probably caused by an outage. */
    void recordPlainFailure() {
        upgradeBackoff = UPGRADE_BACKOFF_AFTER_OUTAGE;
    }

    /** Removes and returns the most recently used idle connection, or null if there is none. */
    synchronized TcpConnection takeIdle() {
        closeIdle(TcpConnection.IDLE_TIMEOUT);
        return idle.isEmpty() ? null : idle.pollLast().connection();
    }

    /** Adds a connection to the idle pool. Returns false if the pool is full. */
    synchronized boolean offerIdle(TcpConnection connection) {
        return idle.size() < IDLE_CONNECTIONS_MAX && idle.add(new IdleConnection(connection, System.nanoTime()));
    }

    /** Closes connections that have been idle for at least {@code idleTimeout}. Returns whether any remain. */
    synchronized boolean closeIdle(long idleTimeout) {
        long now = System.nanoTime();
        while (!idle.isEmpty() && now - idle.peekFirst().since() >= idleTimeout) {
            idle.pollFirst().connection().close();
        }
        return !idle.isEmpty();
    }
}
