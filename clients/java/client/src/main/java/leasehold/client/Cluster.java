package leasehold.client;

import java.net.InetAddress;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/**
 * The configured nodes, and the preferred node, to which new holds send their first request. Confined to the event
 * loop.
 */
final class Cluster {
    final List<Node> nodes;
    final LeaderSearch leaderSearch;
    /** Runs whenever a node's WebSocket has opened. */
    final Runnable onWebSocketOpen;

    private volatile int preferred;
    /** Whether the preferred node was chosen because it responded, rather than because it was next in the list. */
    private boolean hasPreferredResponded;

    Cluster(Settings settings, EventLoop loop, Runnable onWebSocketOpen) {
        this.onWebSocketOpen = onWebSocketOpen;
        nodes = settings.nodes().stream()
                .map(address -> new Node(this, loop, address, settings.token(), InetAddress::getAllByName))
                .toList();
        preferred = ThreadLocalRandom.current().nextInt(nodes.size());
        leaderSearch = new LeaderSearch(this, loop);
    }

    /** Safe to call from any thread. */
    int preferredIndex() {
        return preferred;
    }

    /** Safe to call from any thread. */
    Node preferred() {
        return nodes.get(preferred);
    }

    /** Returns whether the preferred node is connected and reports that it is the leader. */
    boolean isConnectedToLeader() {
        return preferred().isMultiplexed() && preferred().connection().isLeader();
    }

    void prefer(Node node) {
        preferred = nodes.indexOf(node);
        hasPreferredResponded = true;
    }

    void reportSuccess(Node node) {
        if (!hasPreferredResponded) {
            prefer(node);
        }
    }

    void reportFailure(Node node) {
        if (node == preferred()) {
            preferred = (preferred + 1) % nodes.size();
            hasPreferredResponded = false;
        }
    }

    /** Closes each connection once its pending requests have completed. A later request reconnects. */
    void disconnect() {
        leaderSearch.stop();
        nodes.forEach(Node::disconnect);
    }
}
