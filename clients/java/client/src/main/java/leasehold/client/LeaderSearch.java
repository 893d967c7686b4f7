package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Connects to all other addresses while the preferred node is a follower, and switches to the leader. Confined to the loop. */
final class LeaderSearch {
    private static final long PAUSE_MIN = SECONDS.toNanos(1);
    private static final long PAUSE_MAX = SECONDS.toNanos(30);

    private final Cluster cluster;
    private final Loop.Timer nextRound;
    private final Map<Endpoint, Connection> probes = new HashMap<>();
    private long pause = PAUSE_MIN;

    LeaderSearch(Cluster cluster, Loop loop) {
        this.cluster = cluster;
        nextRound = loop.timer(this::startRound);
    }

    /** Call it after each message of any connection. */
    void onMessage(Connection connection) {
        if (connection == cluster.preferred().connection()) {
            if (!connection.isLeader() && !nextRound.isSet()) {
                startRound();
            } else if (connection.isLeader() && connection.hasResponded() && pause > PAUSE_MIN) {
                // Only now, so that the search backs off from a node that claims to lead and serves nothing.
                pause = PAUSE_MIN;
                nextRound.setAfter(pause);
            }
        } else if (probes.remove(connection.endpoint, connection)) {
            if (connection.isLeader() && !cluster.isAtLeader()) {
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

    private boolean isAtFollower() {
        return cluster.preferred().isMultiplexed() && !cluster.isAtLeader();
    }

    private void startRound() {
        if (isAtFollower()) {
            nextRound.setAfter(pause);
            pause = Math.min(pause * 2, PAUSE_MAX);
            probes.values().removeIf(Connection::isClosed);
            cluster.nodes.forEach(node -> node.whenResolved(() -> probe(node)));
        }
    }

    private void probe(Node node) {
        if (isAtFollower()) {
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
        leader.node.use(leader);
    }

    private void closeProbes() {
        List.copyOf(probes.values()).forEach(Connection::retire);
        probes.clear();
    }
}
