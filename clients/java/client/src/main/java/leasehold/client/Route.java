package leasehold.client;

import java.util.concurrent.TimeUnit;

/** Which node is asked next, and after which pause. */
final class Route {
    static final long PAUSE_MIN = TimeUnit.MILLISECONDS.toNanos(50);

    private final int nodes;
    private int node;
    private int failures;
    private boolean isProven;
    private long failingSince = Hold.NEVER;

    Route(int nodes) {
        this.nodes = nodes;
    }

    int node() {
        return node;
    }

    /** Whether the node has answered the last request, so that it may be asked to delay an answer. */
    boolean isProven() {
        return isProven;
    }

    /** Since when no node has answered. */
    long failingSince() {
        return failingSince;
    }

    /** Whether every node has failed since the last response. */
    boolean hasFailedEverywhere() {
        return failures >= nodes;
    }

    /** The node's connection was closed, so the node must respond again before it gets a long poll. */
    void reconnect() {
        isProven = false;
    }

    void answered(int by) {
        node = by;
        isProven = true;
        failures = 0;
        failingSince = Hold.NEVER;
    }

    /** Returns how long to pause. There is a pause only after each round through all nodes, twice as long each time. */
    long failed(int by, long now, long pauseMax) {
        if (by == node) { // Otherwise another one has answered late.
            node = (by + 1) % nodes;
        }
        isProven = false;
        failingSince = Math.min(failingSince, now);
        failures++;
        int rounds = failures / nodes;
        return failures % nodes == 0 ? Math.min(PAUSE_MIN << Math.min(rounds - 1, 10), pauseMax) : 0;
    }

    /** The next request is about something else, and no pause is due for it. */
    void restart() {
        failures = 0;
    }
}
