package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.ProtocolException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Tracks the requests on one {@link WebSocket}, and the health of that connection. Confined to the event loop. */
final class Connection implements Call.Transport, WebSocket.Listener {
    /** How long requests wait for the WebSocket upgrade before they fall back to plain HTTP. */
    private static final long FALLBACK_DELAY = SECONDS.toNanos(1);

    private static final long HANDSHAKE_TIMEOUT = SECONDS.toNanos(10);
    /** A connection that received no responses still counts as healthy if it stayed open this long. */
    private static final long HEALTHY_UPTIME_MIN = SECONDS.toNanos(1);
    /** The time limit for writing the close frame. */
    private static final long CLOSE_TIMEOUT = SECONDS.toNanos(1);

    private enum State {
        CONNECTING,
        UPGRADING,
        OPEN,
        CLOSED
    }

    final Node node;
    final Endpoint endpoint;

    private final EventLoop loop;
    private final WebSocket socket;
    private final Map<Long, Call> calls = new LinkedHashMap<>();
    private final EventLoop.Timer fallbackTimer;
    private final EventLoop.Timer abortTimer;
    private State state = State.CONNECTING;
    private boolean isLeader;
    private boolean hasResponded;
    private boolean isFlushScheduled;
    private long lastRequestNumber;
    private long receivedCount;
    private long openedAt;
    private long idleSince;

    private Connection(Node node, Endpoint endpoint) {
        this.node = node;
        this.endpoint = endpoint;
        loop = node.loop;
        socket = new WebSocket(node, endpoint.ip, this);
        fallbackTimer = loop.newTimer(this::fallBack);
        abortTimer = loop.newTimer(() -> {
            socket.abort();
            onClosed("connection timed out", false);
        });
    }

    static Connection open(Node node, Endpoint endpoint) {
        var connection = new Connection(node, endpoint);
        connection.abortTimer.setAfter(HANDSHAKE_TIMEOUT);
        connection.socket.start();
        return connection;
    }

    boolean isOpen() {
        return state == State.OPEN;
    }

    boolean isClosed() {
        return state == State.CLOSED;
    }

    boolean isLeader() {
        return isLeader;
    }

    boolean hasResponded() {
        return hasResponded;
    }

    long idleTime() {
        return isOpen() && calls.isEmpty() ? loop.clock.now() - idleSince : 0;
    }

    void send(Call call) {
        call.transport = this;
        call.number = ++lastRequestNumber;
        call.receivedCountAtSend = receivedCount;
        calls.put(call.number, call);
        if (isOpen()) {
            write(call);
        }
    }

    /** Stops accepting requests, and closes once the pending ones have completed. Unsent requests are rerouted. */
    void retire() {
        node.detach(this);
        if (!isOpen()) {
            close();
            drainCalls().forEach(node::reroute);
        } else if (calls.isEmpty()) {
            close();
        }
    }

    @Override
    public void cancel(Call call) {
        calls.remove(call.number);
        checkIdle();
    }

    @Override
    public void reportLate(Call call) {
        if (isActive() && call.receivedCountAtSend == receivedCount && call.firstEndpoint == endpoint) {
            // A hung node is indistinguishable from a proxy that stalls the upgrade.
            endpoint.usesFallback = !isOpen();
            node.demote(endpoint);
            fallBack();
        }
    }

    @Override
    public void reportInvalid() {
        if (isActive()) {
            node.demote(endpoint);
        }
    }

    @Override
    public void onConnected() {
        if (state == State.CONNECTING) {
            state = State.UPGRADING;
            fallbackTimer.setAfter(FALLBACK_DELAY);
        }
    }

    @Override
    public void onMessage(Message message, boolean isTokenReplaced) {
        if (isClosed()) {
            return;
        }
        receivedCount++;
        endpoint.receivedCount++;
        isLeader = message.isLeader();
        if (!isOpen()) {
            finishHandshake();
        }
        if (isTokenReplaced) {
            node.detach(this);
        }
        for (var response : message.responses()) {
            var call = calls.remove(response.number());
            if (call != null && isTokenReplaced && response.status() == 401) {
                call.fail("the access token was replaced", true);
            } else if (call != null) {
                hasResponded = true;
                call.complete(response.status(), response.body());
            }
        }
        node.cluster.leaderSearch.onMessage(this);
        if (!message.responses().isEmpty()) {
            checkIdle();
        }
    }

    @Override
    public void onClosed(Throwable error) {
        onClosed(ErrorMessages.describe(error), error instanceof ProtocolException);
    }

    private void onClosed(String message, boolean isProtocolError) {
        var previousState = state;
        boolean wasActive = isActive();
        boolean wasHealthy = !isProtocolError && (hasResponded || loop.clock.now() - openedAt >= HEALTHY_UPTIME_MIN);
        if (previousState == State.OPEN && wasActive && !wasHealthy) {
            node.demote(endpoint);
        }
        node.detach(this);
        close();
        var unfinished = drainCalls();
        if (previousState == State.OPEN) {
            unfinished.forEach(call -> call.fail(message, wasHealthy));
        } else if (previousState == State.UPGRADING && wasActive) {
            endpoint.usesFallback = true;
            unfinished.forEach(node::reroute);
        } else if (wasActive) {
            node.reportConnectFailure(endpoint, unfinished, message);
        }
    }

    private boolean isActive() {
        return node.connection() == this;
    }

    private void finishHandshake() {
        state = State.OPEN;
        openedAt = loop.clock.now();
        idleSince = openedAt;
        fallbackTimer.cancel();
        abortTimer.cancel();
        calls.values().forEach(this::write);
        if (isActive()) {
            node.activate(this);
        }
    }

    /** Reroutes the pending requests over plain HTTP while the handshake continues. */
    private void fallBack() {
        if (isActive() && !isOpen()) {
            endpoint.usesFallback = true;
            drainCalls().forEach(node::reroute);
        }
    }

    /**
     * Enqueues a request. The flush runs after the tasks that are already queued, so their requests share a message.
     */
    private void write(Call call) {
        socket.enqueue(call);
        if (!isFlushScheduled) {
            isFlushScheduled = true;
            loop.run(() -> {
                isFlushScheduled = false;
                socket.flush();
            });
        }
    }

    private void checkIdle() {
        if (isOpen() && calls.isEmpty()) {
            idleSince = loop.clock.now();
            if (!isActive()) {
                close();
            }
        }
    }

    private List<Call> drainCalls() {
        var drained = List.copyOf(calls.values());
        calls.clear();
        return drained;
    }

    private void close() {
        if (isOpen()) {
            socket.close();
            abortTimer.setAfter(CLOSE_TIMEOUT);
        } else if (!isClosed()) {
            socket.abort();
            fallbackTimer.cancel();
            abortTimer.cancel();
        }
        state = State.CLOSED;
    }
}
