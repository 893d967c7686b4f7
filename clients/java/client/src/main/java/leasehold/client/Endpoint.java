package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.InetAddress;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Executor;

/** One IP address of a node: what is known about it, and its idle plain connections. Only those are shared between threads. */
final class Endpoint {
    /** Concurrent plain requests other than long polls. */
    static final int SHORT_REQUESTS_MAX = 50;

    private static final int IDLE_CONNECTIONS_MAX = 16;
    private static final long UPGRADE_BACKOFF = SECONDS.toNanos(10);
    private static final long UPGRADE_BACKOFF_AFTER_OUTAGE = SECONDS.toNanos(1);

    private record IdleConnection(TcpConnection connection, long since) {}

    final InetAddress ip;
    final BoundedExecutor shortRequests;
    /** Whether the last upgrade failed or is overdue, so that requests do not wait for a WebSocket. */
    boolean usesFallback;
    /** Counts responses on either transport. */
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

    /** A plain request got no response either, so the failed upgrade was probably part of an outage. */
    void recordPlainFailure() {
        upgradeBackoff = UPGRADE_BACKOFF_AFTER_OUTAGE;
    }

    /** Returns the most recently used idle connection, or null. */
    synchronized TcpConnection takeIdle() {
        closeIdle(TcpConnection.IDLE_TIMEOUT);
        return idle.isEmpty() ? null : idle.pollLast().connection();
    }

    /** Returns false if enough connections are idle already. */
    synchronized boolean offerIdle(TcpConnection connection) {
        return idle.size() < IDLE_CONNECTIONS_MAX && idle.add(new IdleConnection(connection, System.nanoTime()));
    }

    /** Closes the connections that have been idle for this long. Returns whether any remain. */
    synchronized boolean closeIdle(long idleTimeout) {
        long now = System.nanoTime();
        while (!idle.isEmpty() && now - idle.peekFirst().since() >= idleTimeout) {
            idle.pollFirst().connection().close();
        }
        return !idle.isEmpty();
    }
}
