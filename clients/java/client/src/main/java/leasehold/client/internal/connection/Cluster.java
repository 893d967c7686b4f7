package leasehold.client.internal.connection;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Permits;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Pool;
import leasehold.client.internal.selection.Response;

/**
 * A client's connections to one cluster. It passes events to the {@link Pool}, and acts on its decisions. Holds share
 * one WebSocket. Reads and watches use plain HTTP, as do holds where the upgrade fails. Confined to the event loop.
 */
public final class Cluster {
    final EventLoop loop;
    final Pool<Address> pool = new Pool<>();
    /** All WebSockets that are not closed, including retired ones. */
    final Set<Connection> connections = new HashSet<>();

    /** Limits reads other than long polls. Holds have their own limit, so that reads cannot delay a renewal. */
    final Permits<Query> readSlots = new Permits<>(() -> Address.SHORT_REQUESTS_MAX, Query::wake);

    final Runnable onWebSocketOpen;
    long readServedAt;
    /** The failure of any read since then. */
    Failure readFailure = Failure.NONE;

    private final List<Host> hosts = new ArrayList<>();
    private final Consumer<Call> inMemory;
    private long nextLookupAt;

    /**
     * Starts at a random host, which spreads clients over the nodes.
     *
     * @param inMemory replaces the network, unless it is null
     */
    public Cluster(
            List<NodeAddress> nodes,
            AccessToken token,
            EventLoop loop,
            Consumer<Call> inMemory,
            Runnable onWebSocketOpen) {
        this.loop = loop;
        this.inMemory = inMemory;
        this.onWebSocketOpen = onWebSocketOpen;
        int first = ThreadLocalRandom.current().nextInt(nodes.size());
        for (int i = 0; i < nodes.size(); i++) {
            hosts.add(new Host(this, nodes.get((first + i) % nodes.size()), token));
        }
    }

    /** Returns the address for the next request. */
    public Address current() {
        return pool.current();
    }

    public int addressCount() {
        return pool.size();
    }

    /** Returns the earliest time for a new acquire or a read. */
    public long notBefore() {
        return pool.notBefore();
    }

    public void send(Call call) {
        send(call, pool.current());
    }

    /** Records that a call has timed out. Its response is still delivered. */
    public void onOverdue(Call call) {
        var stalled = call.carrier instanceof Connection connection && connection.isUpgrading() ? connection : null;
        if (stalled != null) { // A hung node is indistinguishable from a proxy that stalls the upgrade.
            stalled.usePlainHttp();
        }
        onTimeout(call.address, call.sentAt + call.waitTime);
        if (stalled != null) {
            stalled.fallBack();
        }
    }

    /** Closes connections that have been idle for too long. Returns whether any remain. */
    public boolean closeIdle() {
        List.copyOf(connections).forEach(Connection::retireIfIdle);
        boolean hasConnections = !connections.isEmpty();
        for (var address : pool.addresses()) {
            hasConnections |= address.closeIdle(Constants.IDLE);
        }
        return hasConnections;
    }

    /** Closes each connection once its pending requests have completed. A later request reconnects. */
    public void disconnect() {
        List.copyOf(connections).forEach(Connection::retire);
        pool.addresses().forEach(address -> address.replaceConnections(false));
    }

    void send(Call call, Address address) {
        call.address = address;
        if (inMemory != null) {
            inMemory.accept(call);
            return;
        }
        if (call.sentAt >= nextLookupAt) {
            nextLookupAt = call.sentAt + Constants.LOOKUP_INTERVAL_MAX;
            hosts.forEach(Host::refresh);
        }
        if (!call.isRead || call.checksLiveness) {
            connect(address);
        }
        if (address.ip.isEmpty()) {
            address.host.awaitLookup(call);
        } else if (call.fitsWebSocket() && !address.isPlain) {
            address.connection.send(call);
        } else {
            if (call.checksLiveness && address.connection != null) {
                address.connection.guard(call);
            }
            HttpExchange.start(call);
        }
    }

    /**
     * Sends a call that has not been transmitted yet. A long poll returns to its sender instead, because it may now be
     * subject to the limit on long polls. So do a read, and a call whose host has changed.
     */
    void reroute(Call call) {
        call.carrier = null;
        if (call.isRead || call.isLongPoll() || call.address.host != pool.current().host) {
            loop.run(call::interrupt);
        } else if (!call.isDone()) {
            send(call);
        }
    }

    /** Fails a call, and records the failure of its address. */
    void fail(Call call, Failure failure) {
        if (!call.isDone()) {
            onFailure(call.address, call.sentAt);
            call.fail(failure);
        }
    }

    /** Records the response to a hold or a release. */
    void onResponse(Call call, Response response) {
        if (response.isResult() || onError(call, response) == Response.Verdict.FINAL) {
            pool.onSuccess(call.address, loop.clock.now());
        }
    }

    /** Records a response other than the result of the call. */
    Response.Verdict onError(Call call, Response response) {
        long delay = response.delay(call.kind);
        if (delay > 0) {
            pool.delay(call.address, delay, loop.clock.now());
        }
        var verdict = response.verdict(call.kind);
        if (verdict == Response.Verdict.FAILED) {
            onFailure(call.address, call.sentAt);
        }
        return verdict;
    }

    void onFailure(Address address, long since) {
        if (pool.onFailure(address, since, loop.clock.now())) {
            reconnect(address);
        }
    }

    void onTimeout(Address address, long since) {
        if (pool.onTimeout(address, since, loop.clock.now())) {
            reconnect(address);
        }
    }

    /**
     * Handles the {@code leader} field of a message. Only a client that releases locks gains from the leader, so a
     * follower's role counts only if the message responds to a release.
     */
    void onRole(Connection connection, boolean isLeader, boolean hasRelease, long now) {
        var previous = pool.current();
        boolean shouldSearch = (isLeader || hasRelease) && pool.onRole(connection.address, isLeader, now);
        if (connection.address != pool.current() && !connection.wasUsed()) {
            connection.retire();
        } else if (pool.current() != previous) {
            connections.stream().filter(other -> other != connection).toList().forEach(Connection::retire);
        }
        if (shouldSearch) {
            pool.addresses().stream().skip(1).forEach(this::probe);
        }
    }

    /** Opens a new WebSocket, whose first message has the node's role. An idle one does not report a new leader. */
    private void probe(Address address) {
        if (address.hasOpenWebSocket()) {
            address.connection.retire();
        }
        connect(address);
    }

    private void reconnect(Address address) {
        // A handshake is kept if there is another address: restarting it would add to the load that has made it slow.
        address.replaceConnections(pool.size() > 1);
        address.host.refresh();
    }

    /** Opens a WebSocket, unless the address has one or an upgrade has failed recently. */
    private void connect(Address address) {
        if (address.connection == null
                && !address.ip.isEmpty()
                && (!address.isPlain || loop.clock.now() >= address.nextUpgradeAt)) {
            address.connection = Connection.open(address);
            address.nextUpgradeAt = loop.clock.now() + Constants.UPGRADE_RETRY;
            connections.add(address.connection);
            address.host.refresh();
        }
    }
}
