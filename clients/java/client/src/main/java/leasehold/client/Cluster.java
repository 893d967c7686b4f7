package leasehold.client;

import java.net.InetAddress;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/** The configured nodes, and the one at which new holds start. Confined to the loop. */
final class Cluster {
    final List<Node> nodes;
    final LeaderSearch leaderSearch;
    /** Runs whenever a node's WebSocket has opened. */
    final Runnable onWebSocketOpen;

    private volatile int preferred;
    /** Whether the preferred node was chosen for a response, rather than for its position in the list. */
    private boolean hasPreferredResponded;

    Cluster(Settings settings, EventLoop loop, Runnable onWebSocketOpen) {
        this.onWebSocketOpen = onWebSocketOpen;
        nodes = settings.nodes().stream()
                .map(address -> new Node(this, loop, address, settings.token(), InetAddress::getAllByName))
                .toList();
        preferred = ThreadLocalRandom.current().nextInt(nodes.size());
        leaderSearch = new LeaderSearch(this, loop);
    }

    /** Any thread may call it. */
    int preferredIndex() {
        return preferred;
    }

    /** Any thread may call it. */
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

    /** Closes every connection once its requests have ended. A later request opens a new one. */
    void disconnect() {
        leaderSearch.stop();
        nodes.forEach(Node::disconnect);
    }
}
