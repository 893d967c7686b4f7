package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.InetAddress;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Executor;

/** One IP address of a node: what is known about it, and its idle plain connections. Only those are shared between threads. */
final class Endpoint {
    /** Concurrent plain requests other than long polls. */
    static final int SHORT_REQUESTS_MAX = 50;

    private static final int IDLE_LINKS_MAX = 16;
    private static final long UPGRADE_PAUSE = SECONDS.toNanos(10);
    private static final long UPGRADE_PAUSE_AFTER_OUTAGE = SECONDS.toNanos(1);

    private record Idle(Link link, long since) {}

    final InetAddress ip;
    final Slots shortRequests;
    /** Whether the last upgrade failed or is overdue, so that requests do not wait for a WebSocket. */
    boolean isPlain;
    /** Counts responses on either transport. */
    long received;

    long demotedAt = -Hold.NEVER;

    private final Deque<Idle> idle = new ArrayDeque<>();
    private long upgradeAttemptedAt;
    private long upgradePause;

    Endpoint(InetAddress ip, Executor threads) {
        this.ip = ip;
        shortRequests = new Slots(SHORT_REQUESTS_MAX, threads);
    }

    boolean mayUpgrade(long now) {
        return !isPlain || now - upgradeAttemptedAt >= upgradePause;
    }

    void recordUpgradeAttempt(long now) {
        upgradeAttemptedAt = now;
        upgradePause = UPGRADE_PAUSE;
    }

    /** A plain request got no response either, so the failed upgrade was probably part of an outage. */
    void recordPlainFailure() {
        upgradePause = UPGRADE_PAUSE_AFTER_OUTAGE;
    }

    /** Returns the most recently used idle connection, or null. */
    synchronized Link takeIdle() {
        closeIdle(Link.IDLE_MAX);
        return idle.isEmpty() ? null : idle.pollLast().link();
    }

    /** Returns false if enough connections are idle already. */
    synchronized boolean keepIdle(Link link) {
        return idle.size() < IDLE_LINKS_MAX && idle.add(new Idle(link, System.nanoTime()));
    }

    /** Closes the connections that have been idle for this long. Returns whether any remain. */
    synchronized boolean closeIdle(long time) {
        long now = System.nanoTime();
        while (!idle.isEmpty() && now - idle.peekFirst().since() >= time) {
            idle.pollFirst().link().close();
        }
        return !idle.isEmpty();
    }
}
