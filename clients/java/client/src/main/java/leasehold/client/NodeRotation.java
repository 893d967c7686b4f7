package leasehold.client;

import java.util.concurrent.TimeUnit;

/** Selects the node for a hold's next request, and the backoff after failures. */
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

    /** Returns whether the current node responded to the last request, which makes it eligible for long polls. */
    boolean isResponsive() {
        return isResponsive;
    }

    /** Returns the time of the first failure since the last response, or {@link Hold#NEVER}. */
    long failingSince() {
        return failingSince;
    }

    /** Returns whether every node has failed since the last response. */
    boolean hasEveryNodeFailed() {
        return failures >= nodeCount;
    }

    /** Records that the connection was closed. The node must respond again before it is sent a long poll. */
    void recordDisconnect() {
        isResponsive = false;
    }

    void recordResponse(int index) {
        node = index;
        isResponsive = true;
        failures = 0;
        failingSince = Hold.NEVER;
    }

    /**
     * Records a failure and returns the backoff. The backoff applies only after a full round through all nodes, and
     * doubles with each round.
     */
    long recordFailure(int index, long now, long backoffMax) {
        if (index == node) { // Otherwise a late response has already selected another node.
            node = (index + 1) % nodeCount;
        }
        isResponsive = false;
        failingSince = Math.min(failingSince, now);
        failures++;
        int rounds = failures / nodeCount;
        return failures % nodeCount == 0 ? Math.min(BACKOFF_MIN << Math.min(rounds - 1, 10), backoffMax) : 0;
    }

    /** Resets the backoff, so that earlier failures do not delay the release. */
    void resetBackoff() {
        failures = 0;
    }
}
