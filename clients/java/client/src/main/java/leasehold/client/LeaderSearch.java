package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Probes all other endpoints while the preferred node is a follower, and switches to the leader. Confined to the event
 * loop.
 */
final class LeaderSearch {
    private static final long BACKOFF_MIN = SECONDS.toNanos(1);
    private static final long BACKOFF_MAX = SECONDS.toNanos(30);

    private final Cluster cluster;
    private final EventLoop.Timer nextRound;
    private final Map<Endpoint, Connection> probes = new HashMap<>();
    private long backoff = BACKOFF_MIN;

    LeaderSearch(Cluster cluster, EventLoop loop) {
        this.cluster = cluster;
        nextRound = loop.newTimer(this::startRound);
    }

    /** Must be called after every message on any connection. */
    void onMessage(Connection connection) {
        if (connection == cluster.preferred().connection()) {
            if (!connection.isLeader() && !nextRound.isSet()) {
                startRound();
            } else if (connection.isLeader() && connection.hasResponded() && backoff > BACKOFF_MIN) {
                // Reset the backoff only after a response: a node may claim to be the leader but serve no requests.
                backoff = BACKOFF_MIN;
                nextRound.setAfter(backoff);
            }
        } else if (probes.remove(connection.endpoint, connection)) {
            if (connection.isLeader() && !cluster.isConnectedToLeader()) {
                switchTo(connection);
            } else {
                connection.retire();
            }
        }
    }

    void stop() {
        nextRound.cancel();
        closeProbes();
    }

    private boolean isConnectedToFollower() {
        return cluster.preferred().isMultiplexed() && !cluster.isConnectedToLeader();
    }

    private void startRound() {
        if (isConnectedToFollower()) {
            nextRound.setAfter(backoff);
            backoff = Math.min(backoff * 2, BACKOFF_MAX);
            probes.values().removeIf(Connection::isClosed);
            cluster.nodes.forEach(node -> node.whenResolved(() -> probe(node)));
        }
    }

    private void probe(Node node) {
        if (isConnectedToFollower()) {
            for (var endpoint : node.endpoints()) {
                if (endpoint != cluster.preferred().connection().endpoint) {
                    probes.computeIfAbsent(endpoint, key -> Connection.open(node, endpoint));
                }
            }
        }
    }

    private void switchTo(Connection leader) {
        closeProbes();
        cluster.nodes.forEach(Node::disconnect);
        cluster.prefer(leader.node);
        leader.node.activate(leader);
    }

    private void closeProbes() {
        List.copyOf(probes.values()).forEach(Connection::retire);
        probes.clear();
    }
}
