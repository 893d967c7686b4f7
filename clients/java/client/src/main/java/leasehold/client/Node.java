package leasehold.client;

import java.net.InetAddress;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** One configured node address. Selects the endpoint and the transport for each request. Confined to the event loop. */
final class Node {
    /** A demoted endpoint is not selected again for this long, which limits the rate of new connections. */
    private static final long DEMOTION_COOLDOWN = TimeUnit.SECONDS.toNanos(1);

    final Cluster cluster;
    final EventLoop loop;
    final NodeAddress address;
    final AccessToken token;

    private final HostResolver host;
    /** The node's IP addresses in order of preference. */
    private final List<Endpoint> endpoints = new ArrayList<>();
    /** The WebSocket for new requests, or null. Its handshake may still be in progress. */
    private Connection connection;

    Node(Cluster cluster, EventLoop loop, NodeAddress address, AccessToken token, HostResolver.Lookup lookup) {
        this.cluster = cluster;
        this.loop = loop;
        this.address = address;
        this.token = address.isSafeForToken() ? token : token.forPlaintext();
        host = new HostResolver(address.host(), lookup, loop, this::setAddresses);
    }

    Connection connection() {
        return connection;
    }

    List<Endpoint> endpoints() {
        return endpoints;
    }

    /** Returns whether new requests go over an open WebSocket. */
    boolean isMultiplexed() {
        return connection != null && connection.isOpen();
    }

    /** Sends a request. The outcome is reported in a later event loop task. */
    void send(Call call) {
        call.transport = null;
        if (endpoints.isEmpty()) {
            host.whenResolved(() -> loop.run(() -> sendResolved(call)));
            return;
        }
        if (connection == null && call.fitsWebSocket() && endpoints.get(0).mayUpgrade(loop.clock.now())) {
            host.refresh(HostResolver.REFRESH_INTERVAL_MIN);
            connection = Connection.open(this, endpoints.get(0));
            connection.endpoint.recordUpgradeAttempt(loop.clock.now());
        }
        var endpoint = activeEndpoint();
        if (call.firstEndpoint == null) {
            call.firstEndpoint = endpoint;
        }
        if (connection != null && call.fitsWebSocket() && (connection.isOpen() || !endpoint.usesFallback)) {
            connection.send(call);
        } else {
            HttpExchange.start(call, endpoint);
        }
    }

    /** Resubmits a request that its transport never transmitted. */
    void reroute(Call call) {
        if (!call.isDone()) {
            send(call);
        }
    }

    void whenResolved(Runnable task) {
        host.whenResolved(task);
    }

    void refreshAddresses() {
        host.refresh(HostResolver.REFRESH_INTERVAL);
    }

    /** Makes an open connection the one that new requests use. */
    void activate(Connection opened) {
        connection = opened;
        opened.endpoint.usesFallback = false;
        if (endpoints.remove(opened.endpoint)) {
            endpoints.add(0, opened.endpoint);
        }
        cluster.onWebSocketOpen.run();
    }

    /** Stops routing new requests to a connection. */
    void detach(Connection retired) {
        if (connection == retired) {
            connection = null;
        }
    }

    /** Deprioritizes an endpoint that is unresponsive or returns errors, and retires its connection. */
    void demote(Endpoint endpoint) {
        if (endpoint != activeEndpoint()) {
            return;
        }
        cluster.reportFailure(this);
        host.refresh(HostResolver.REFRESH_INTERVAL_MIN);
        var next = endpoints.get(endpoints.get(0) == endpoint ? 1 % endpoints.size() : 0);
        long now = loop.clock.now();
        if (now - next.demotedAt < DEMOTION_COOLDOWN) {
            return;
        }
        endpoint.demotedAt = now;
        endpoint.closeIdle(0);
        moveToEnd(endpoint);
        // If this is the only endpoint, let a pending handshake continue: it may just be slow.
        if (connection != null && (connection.isOpen() || next != endpoint)) {
            connection.retire();
        }
    }

    /** Handles a failure to establish TCP or TLS. Each request tries the other endpoints before it fails. */
    void reportConnectFailure(Endpoint endpoint, List<Call> calls, String message) {
        endpoint.usesFallback = false; // The next server on this address may support WebSockets.
        moveToEnd(endpoint);
        host.refresh(HostResolver.REFRESH_INTERVAL_MIN);
        for (var call : calls) {
            if (++call.connectFailures < endpoints.size()) {
                reroute(call);
            } else {
                cluster.reportFailure(this);
                call.fail(message, false);
            }
        }
    }

    /** Adds the token file's error, if any, to the body of a 401, to explain why the token was missing or stale. */
    Object explainRejection(Object body) {
        var error = token.error();
        if (error.isEmpty() || !(body instanceof Map<?, ?> fields)) {
            return body;
        }
        var explained = new HashMap<Object, Object>(fields);
        explained.put("message", fields.get("message") instanceof String message ? error + "; " + message : error);
        return explained;
    }

    /** Closes connections that have been idle for too long. Returns whether any remain. */
    boolean closeIdle() {
        if (connection != null && connection.idleTime() >= TcpConnection.IDLE_TIMEOUT) {
            connection.retire();
        }
        boolean hasConnections = connection != null;
        for (var endpoint : endpoints) {
            hasConnections |= endpoint.closeIdle(TcpConnection.IDLE_TIMEOUT);
        }
        return hasConnections;
    }

    /** Closes each connection once its pending requests have completed. */
    void disconnect() {
        if (connection != null) {
            connection.retire();
        }
        endpoints.forEach(endpoint -> endpoint.closeIdle(0));
    }

    @Override
    public String toString() {
        return address.toString();
    }

    private void sendResolved(Call call) {
        if (endpoints.isEmpty()) {
            cluster.reportFailure(this);
            call.fail(host.error(), false);
        } else {
            reroute(call);
        }
    }

    private Endpoint activeEndpoint() {
        return connection != null ? connection.endpoint : endpoints.get(0);
    }

    private void moveToEnd(Endpoint endpoint) {
        if (endpoints.remove(endpoint)) {
            endpoints.add(endpoint);
        }
    }

    /** Updates the endpoints after a lookup. Existing ones keep their order, and new ones precede demoted ones. */
    private void setAddresses(List<InetAddress> addresses) {
        for (var endpoint : List.copyOf(endpoints)) {
            if (!addresses.contains(endpoint.ip)) {
                endpoints.remove(endpoint);
                endpoint.closeIdle(0);
            }
        }
        int position = 0;
        while (position < endpoints.size() && endpoints.get(position).demotedAt == -Hold.NEVER) {
            position++;
        }
        for (var ip : addresses) {
            if (endpoints.stream().noneMatch(endpoint -> endpoint.ip.equals(ip))) {
                endpoints.add(position++, new Endpoint(ip, loop.threads));
            }
        }
    }
}
