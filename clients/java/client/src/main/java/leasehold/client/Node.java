package leasehold.client;

import java.net.InetAddress;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** One configured address. It picks the IP address and the transport for each request. Confined to the loop. */
final class Node {
    /** An IP address that was demoted is not returned to for this long, which bounds the rate of new connections. */
    private static final long DEMOTION_COOLDOWN = TimeUnit.SECONDS.toNanos(1);

    final Cluster cluster;
    final EventLoop loop;
    final NodeAddress address;
    final AccessToken token;

    private final HostResolver host;
    /** The first one is in use. */
    private final List<Endpoint> endpoints = new ArrayList<>();
    /** The WebSocket for new requests, which may still be opening, or null. */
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

    /** Sends a request. Its outcome is reported in a later task of the loop. */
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

    /** Sends a request again that its carrier never transmitted. */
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

    /** Sends new requests over this open connection. */
    void activate(Connection opened) {
        connection = opened;
        opened.endpoint.usesFallback = false;
        if (endpoints.remove(opened.endpoint)) {
            endpoints.add(0, opened.endpoint);
        }
        cluster.onWebSocketOpen.run();
    }

    /** The connection takes no more requests. */
    void detach(Connection retired) {
        if (connection == retired) {
            connection = null;
        }
    }

    /** Turns away from an IP address that is silent or responds with errors, and replaces its connection. */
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
        // A handshake with the only address goes on in the background: it may merely be slow.
        if (connection != null && (connection.isOpen() || next != endpoint)) {
            connection.retire();
        }
    }

    /** No TCP or TLS connection could be made. The requests try the other IP addresses before they fail. */
    void reportConnectFailure(Endpoint endpoint, List<Call> calls, String message) {
        endpoint.usesFallback = false; // Whatever listens there next may support the upgrade.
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

    /** Adds to the body of a 401 why no token, or an old one, was sent. */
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

    /** Closes every connection once its requests have ended. */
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

    /** Keeps the order of known addresses. New ones go before those that were demoted. */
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
