package leasehold.client;

import java.util.concurrent.TimeUnit;

/** Which node is asked next, and after which pause. */
final class NodeRotation {
    static final long BACKOFF_MIN = TimeUnit.MILLISECONDS.toNanos(50);

    private final int nodeCount;
    private int node;
    private int failures;
    private boolean isResponsive;
    private long failingSince = Hold.NEVER;

    NodeRotation(int nodeCount) {
        this.nodeCount = nodeCount;
    }

    int node() {
        return node;
    }

    /** Whether the node has answered the last request, so that it may be asked to delay an answer. */
    boolean isResponsive() {
        return isResponsive;
    }

    /** Since when no node has answered. */
    long failingSince() {
        return failingSince;
    }

    /** Whether every node has failed since the last response. */
    boolean hasEveryNodeFailed() {
        return failures >= nodeCount;
    }

    /** The node's connection was closed, so the node must respond again before it gets a long poll. */
    void recordDisconnect() {
        isResponsive = false;
    }

    void recordResponse(int index) {
        node = index;
        isResponsive = true;
        failures = 0;
        failingSince = Hold.NEVER;
    }

    /** Returns how long to pause. There is a pause only after each round through all nodes, twice as long each time. */
    long recordFailure(int index, long now, long backoffMax) {
        if (index == node) { // Otherwise another one has answered late.
            node = (index + 1) % nodeCount;
        }
        isResponsive = false;
        failingSince = Math.min(failingSince, now);
        failures++;
        int rounds = failures / nodeCount;
        return failures % nodeCount == 0 ? Math.min(BACKOFF_MIN << Math.min(rounds - 1, 10), backoffMax) : 0;
    }

    /** The next request is about something else, and no pause is due for it. */
    void resetBackoff() {
        failures = 0;
    }
}
