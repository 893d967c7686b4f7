package leasehold.client.internal.connection;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Liveness;
import leasehold.client.internal.selection.Response;

/** Tracks the requests on one {@link WebSocket}, and the liveness of that connection. Confined to the event loop. */
final class Connection implements Call.Carrier, WebSocket.Listener {
    /** The time limit for writing the close frame. */
    private static final long CLOSE_TIMEOUT = SECONDS.toNanos(1);

    private enum State {
        CONNECTING,
        UPGRADING,
        OPEN,
        CLOSED
    }

    final Address address;

    private final Cluster cluster;
    private final EventLoop loop;
    private final WebSocket socket;
    private final long startedAt;
    private final Map<Long, Call> calls = new LinkedHashMap<>();
    /** Reads use plain HTTP, which reveals a hung node or a lost quorum only as a timeout. */
    private final Set<Call> guardedReads = new HashSet<>();

    private final EventLoop.Timer fallbackTimer;
    private final EventLoop.Timer abortTimer;
    private final EventLoop.Timer livenessTimer;
    private State state = State.CONNECTING;
    /** Null until the connection is open. */
    private Liveness liveness;

    private boolean wasUsed;
    private boolean hasResponded;
    private boolean isFlushScheduled;
    private long lastRequestNumber = WebSocket.PING_NUMBER;
    private long pingedAt;
    private long idleSince;

    private Connection(Address address) {
        this.address = address;
        cluster = address.host.cluster;
        loop = cluster.loop;
        socket = new WebSocket(address, this);
        startedAt = loop.clock.now();
        fallbackTimer = loop.newTimer(this::fallBack);
        abortTimer = loop.newTimer(() -> onClosed(new SocketTimeoutException()));
        livenessTimer = loop.newTimer(this::checkLiveness);
    }

    static Connection open(Address address) {
        var connection = new Connection(address);
        connection.abortTimer.setAfter(Constants.UPGRADE_RETRY);
        connection.socket.start();
        return connection;
    }

    boolean isUpgrading() {
        return state == State.UPGRADING;
    }

    boolean isOpen() {
        return state == State.OPEN;
    }

    /** Returns false while the connection has only served a search for the leader. */
    boolean wasUsed() {
        return wasUsed;
    }

    void send(Call call) {
        call.carrier = this;
        call.number = ++lastRequestNumber;
        calls.put(call.number, call);
        wasUsed = true;
        if (!call.isQuiet) {
            startChecks(call.sentAt);
        }
        if (isOpen()) {
            write(call);
        }
    }

    /** Makes a failed liveness check end a read. */
    void guard(Call read) {
        read.guard = this;
        guardedReads.add(read);
        wasUsed = true;
        startChecks(read.sentAt);
    }

    void unguard(Call read) {
        guardedReads.remove(read);
        checkIdle();
    }

    @Override
    public void cancel(Call call) {
        calls.remove(call.number);
        checkIdle();
    }

    /** Stops accepting requests, and closes once the pending ones have completed. */
    void retire() {
        detach();
        checkIdle();
    }

    void retireIfIdle() {
        if (isOpen() && !isBusy() && loop.clock.now() - idleSince >= Constants.IDLE) {
            retire();
        }
    }

    /** Switches the address to plain HTTP until an upgrade succeeds, possibly this connection's own. */
    void usePlainHttp() {
        address.isPlain = !address.hasOpenWebSocket();
    }

    /** Reroutes the requests that were waiting for the upgrade. */
    void fallBack() {
        usePlainHttp();
        drainCalls().forEach(cluster::reroute);
        checkIdle();
    }

    @Override
    public void onConnected() {
        if (state == State.CONNECTING) {
            state = State.UPGRADING;
            fallbackTimer.setAfter(Constants.UPGRADE_FALLBACK);
        }
    }

    @Override
    public void onMessage(Message message, boolean isTokenReplaced) {
        if (state == State.CLOSED) {
            return;
        }
        long now = loop.clock.now();
        if (!isOpen()) {
            finishHandshake(now);
        }
        if (isTokenReplaced) {
            detach();
        }
        long roundTrip = Clock.NEVER;
        boolean hasRelease = false;
        for (var reply : message.replies()) {
            hasResponded = true;
            var call = calls.remove(reply.number());
            if (reply.number() == WebSocket.PING_NUMBER) {
                roundTrip = Math.min(roundTrip, now - pingedAt);
                onPingResponse(reply.response());
            } else if (call != null && isTokenReplaced && reply.response().status() == 401) {
                call.interrupt();
            } else if (call != null) {
                roundTrip = Math.min(roundTrip, now - call.sentAt);
                hasRelease |= call.path.equals(Call.RELEASE_PATH);
                call.complete(reply.response());
            }
        }
        liveness.onMessage(now, roundTrip);
        if (!message.replies().isEmpty()) {
            checkIdle();
        }
        if (!isRetired()) {
            cluster.onRole(this, message.isLeader(), hasRelease, now);
        }
    }

    @Override
    public void onClosed(Throwable error) {
        if (state == State.CLOSED) {
            socket.abort();
            abortTimer.cancel();
        } else if (isUpgrading()) {
            fallBack();
            close();
        } else {
            boolean wasOpen = isOpen();
            boolean wasHealthy = hasResponded && !(error instanceof ProtocolException);
            if (!wasHealthy) {
                cluster.onFailure(address, startedAt);
            }
            close();
            for (var call : drainCalls()) {
                // A long poll implies that the node responded on an earlier connection.
                if (wasHealthy || wasOpen && call.isLongPoll()) {
                    call.interrupt();
                } else {
                    call.fail(Failure.of(address.host.url.toString(), error));
                }
            }
        }
    }

    private boolean isRetired() {
        return address.connection != this;
    }

    private boolean isBusy() {
        return !calls.isEmpty() || !guardedReads.isEmpty();
    }

    private boolean needsChecks() {
        return !guardedReads.isEmpty() || calls.values().stream().anyMatch(call -> !call.isQuiet);
    }

    private void finishHandshake(long now) {
        state = State.OPEN;
        idleSince = now;
        liveness = new Liveness(now - startedAt);
        address.isPlain = false;
        fallbackTimer.cancel();
        abortTimer.cancel();
        calls.values().forEach(this::write);
        if (needsChecks()) {
            startChecks(now);
        }
        cluster.onWebSocketOpen.run();
    }

    private void startChecks(long now) {
        if (isOpen() && liveness.onBusy(now)) {
            livenessTimer.setAt(liveness.dueAt());
        }
    }

    private void checkLiveness() {
        long now = loop.clock.now();
        var action = liveness.check(now, needsChecks());
        if (action == Liveness.Action.PING) {
            pingedAt = now;
            socket.ping();
        } else if (action == Liveness.Action.DEAD) {
            cluster.onTimeout(address, pingedAt);
            fail(address.failure("the node stopped responding", Failure.Severity.NO_RESPONSE));
        }
        if (liveness.dueAt() != Clock.NEVER) {
            livenessTimer.setAt(liveness.dueAt());
        }
    }

    private void onPingResponse(Response response) {
        if (response.status() == 503) {
            cluster.onFailure(address, pingedAt);
            fail(address.badResponse(response, response.describe()));
        }
    }

    /** Closes the connection, and makes everything that depends on it retry now. */
    private void fail(Failure failure) {
        close();
        var dependents = drainCalls();
        dependents.addAll(guardedReads);
        dependents.forEach(call -> call.fail(failure));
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
        if (!isBusy()) {
            idleSince = loop.clock.now();
            if (isRetired()) {
                close();
            }
        }
    }

    private List<Call> drainCalls() {
        var drained = new ArrayList<>(calls.values());
        calls.clear();
        return drained;
    }

    private void detach() {
        if (!isRetired()) {
            address.connection = null;
        }
    }

    private void close() {
        if (isOpen()) {
            socket.close();
            abortTimer.setAfter(CLOSE_TIMEOUT);
        } else if (state != State.CLOSED) {
            socket.abort();
            abortTimer.cancel();
        }
        state = State.CLOSED;
        fallbackTimer.cancel();
        livenessTimer.cancel();
        detach();
        cluster.connections.remove(this);
    }
}
