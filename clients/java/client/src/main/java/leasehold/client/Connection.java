package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.ProtocolException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The requests on one {@link WebSocket}, and the verdict on it. Confined to the loop. */
final class Connection implements Call.Carrier, WebSocket.Listener {
    /** How long requests wait for the response to the upgrade before they go as plain requests. */
    private static final long UPGRADE_WAIT = SECONDS.toNanos(1);

    private static final long HANDSHAKE_MAX = SECONDS.toNanos(10);
    /** A connection without responses has worked if it stayed open for this long. */
    private static final long STABLE = SECONDS.toNanos(1);
    /** How long the close frame may take to be written. */
    private static final long CLOSE_MAX = SECONDS.toNanos(1);

    private enum State {
        CONNECTING,
        UPGRADING,
        OPEN,
        CLOSED
    }

    final Node node;
    final Endpoint endpoint;

    private final Loop loop;
    private final WebSocket socket;
    private final Map<Long, Call> calls = new LinkedHashMap<>();
    private final Loop.Timer upgradeOverdue;
    private final Loop.Timer deadline;
    private State state = State.CONNECTING;
    private boolean isLeader;
    private boolean hasResponded;
    private boolean isFlushDue;
    private long lastNumber;
    private long received;
    private long openedAt;
    private long idleSince;

    private Connection(Node node, Endpoint endpoint) {
        this.node = node;
        this.endpoint = endpoint;
        loop = node.loop;
        socket = new WebSocket(node, endpoint.ip, this);
        upgradeOverdue = loop.timer(this::fallBack);
        deadline = loop.timer(() -> {
            socket.abort();
            onEnd("connection timed out", false);
        });
    }

    static Connection open(Node node, Endpoint endpoint) {
        var connection = new Connection(node, endpoint);
        connection.deadline.setAfter(HANDSHAKE_MAX);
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
        call.carrier = this;
        call.number = ++lastNumber;
        call.receivedBefore = received;
        calls.put(call.number, call);
        if (isOpen()) {
            write(call);
        }
    }

    /** Takes no more requests, and closes once the present ones have ended. Those that are not sent yet are rerouted. */
    void retire() {
        node.forget(this);
        if (!isOpen()) {
            close();
            takeCalls().forEach(node::reroute);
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
        if (isInUse() && call.receivedBefore == received && call.firstEndpoint == endpoint) {
            // A hung node cannot be told from a proxy that lets the upgrade hang.
            endpoint.isPlain = !isOpen();
            node.demote(endpoint);
            fallBack();
        }
    }

    @Override
    public void reportInvalid() {
        if (isInUse()) {
            node.demote(endpoint);
        }
    }

    @Override
    public void onConnected() {
        if (state == State.CONNECTING) {
            state = State.UPGRADING;
            upgradeOverdue.setAfter(UPGRADE_WAIT);
        }
    }

    @Override
    public void onMessage(Message message, boolean isTokenReplaced) {
        if (isClosed()) {
            return;
        }
        received++;
        endpoint.received++;
        isLeader = message.isLeader();
        if (!isOpen()) {
            finishHandshake();
        }
        if (isTokenReplaced) {
            node.forget(this);
        }
        for (var response : message.responses()) {
            var call = calls.remove(response.number());
            if (call != null && isTokenReplaced && response.status() == 401) {
                call.fail("the access token was replaced", true);
            } else if (call != null) {
                hasResponded = true;
                call.respond(response.status(), response.body());
            }
        }
        node.cluster.leaderSearch.onMessage(this);
        if (!message.responses().isEmpty()) {
            checkIdle();
        }
    }

    @Override
    public void onEnd(Throwable problem) {
        onEnd(Problems.describe(problem), problem instanceof ProtocolException);
    }

    private void onEnd(String why, boolean isInvalid) {
        var before = state;
        boolean wasInUse = isInUse();
        boolean hadWorked = !isInvalid && (hasResponded || loop.clock.now() - openedAt >= STABLE);
        if (before == State.OPEN && wasInUse && !hadWorked) {
            node.demote(endpoint);
        }
        node.forget(this);
        close();
        var unfinished = takeCalls();
        if (before == State.OPEN) {
            unfinished.forEach(call -> call.fail(why, hadWorked));
        } else if (before == State.UPGRADING && wasInUse) {
            endpoint.isPlain = true;
            unfinished.forEach(node::reroute);
        } else if (wasInUse) {
            node.reportConnectFailure(endpoint, unfinished, why);
        }
    }

    private boolean isInUse() {
        return node.connection() == this;
    }

    private void finishHandshake() {
        state = State.OPEN;
        openedAt = loop.clock.now();
        idleSince = openedAt;
        upgradeOverdue.cancel();
        deadline.cancel();
        calls.values().forEach(this::write);
        if (isInUse()) {
            node.use(this);
        }
    }

    /** Sends requests as plain ones while the handshake goes on. */
    private void fallBack() {
        if (isInUse() && !isOpen()) {
            endpoint.isPlain = true;
            takeCalls().forEach(node::reroute);
        }
    }

    /** The writer is woken after the tasks that are queued already, so that their requests share a message. */
    private void write(Call call) {
        socket.enqueue(call);
        if (!isFlushDue) {
            isFlushDue = true;
            loop.run(() -> {
                isFlushDue = false;
                socket.flush();
            });
        }
    }

    private void checkIdle() {
        if (isOpen() && calls.isEmpty()) {
            idleSince = loop.clock.now();
            if (!isInUse()) {
                close();
            }
        }
    }

    private List<Call> takeCalls() {
        var taken = List.copyOf(calls.values());
        calls.clear();
        return taken;
    }

    private void close() {
        if (isOpen()) {
            socket.close();
            deadline.setAfter(CLOSE_MAX);
        } else if (!isClosed()) {
            socket.abort();
            upgradeOverdue.cancel();
            deadline.cancel();
        }
        state = State.CLOSED;
    }
}
