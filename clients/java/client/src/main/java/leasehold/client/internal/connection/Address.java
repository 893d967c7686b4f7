package leasehold.client.internal.connection;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Executor;
import leasehold.client.internal.common.BoundedExecutor;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Response;

/**
 * One IP address of a host, and its connections. The idle HTTP connections are thread-safe; everything else is confined
 * to the event loop.
 */
public final class Address {
    /** The maximum number of concurrent plain HTTP requests of one kind, excluding long polls. */
    static final int SHORT_REQUESTS_MAX = 50;

    private static final int IDLE_CONNECTIONS_MAX = 16;

    private record IdleConnection(TcpConnection connection, long since) {}

    final Host host;
    /** Empty for the address that represents an unresolved host. */
    final String ip;

    final Executor shortRequests;
    /** The WebSocket for new requests, or null. Its handshake may still be in progress. */
    Connection connection;
    /** Whether requests use plain HTTP because the last WebSocket upgrade failed or is overdue. */
    boolean isPlain;

    long nextUpgradeAt;

    private final Deque<IdleConnection> idle = new ArrayDeque<>();
    /** Connections that were created before this {@link System#nanoTime} are not reused. */
    private long replacedAt = System.nanoTime();

    Address(Host host, String ip, Executor threads) {
        this.host = host;
        this.ip = ip;
        shortRequests = new BoundedExecutor(SHORT_REQUESTS_MAX, threads);
    }

    public boolean isPlain() {
        return isPlain;
    }

    public boolean hasOpenWebSocket() {
        return connection != null && connection.isOpen();
    }

    public Failure failure(String message, Failure.Severity severity) {
        return new Failure(host.url.toString(), message, severity);
    }

    /** Describes a response that is not a usable result of its call. */
    public Failure badResponse(Response response, String message) {
        return new Failure(host.url.toString(), message, Failure.Severity.BAD_RESPONSE, response.status());
    }

    /** Sends no more requests on the open connections. Pending responses are still accepted. */
    void replaceConnections(boolean keepsHandshake) {
        // Keep a slow upgrade: it carries no calls while the address uses plain HTTP, and it may still succeed.
        if (connection != null && !(isPlain && connection.isUpgrading()) && (connection.isOpen() || !keepsHandshake)) {
            connection.retire();
        }
        synchronized (this) {
            replacedAt = System.nanoTime();
            closeIdle(0);
        }
    }

    /** Removes and returns the most recently used idle connection, or null if there is none. */
    synchronized TcpConnection takeIdle() {
        closeIdle(Constants.IDLE);
        return idle.isEmpty() ? null : idle.pollLast().connection();
    }

    /** Keeps a connection for reuse. Returns false if the caller must close it instead. */
    synchronized boolean offerIdle(TcpConnection used) {
        return used.createdAt - replacedAt >= 0
                && idle.size() < IDLE_CONNECTIONS_MAX
                && idle.add(new IdleConnection(used, System.nanoTime()));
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
