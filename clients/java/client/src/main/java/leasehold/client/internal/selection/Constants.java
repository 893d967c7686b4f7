package leasehold.client.internal.selection;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

/** The constants of tests/vectors/selection/constants.json. Each {@code long} is a duration in nanoseconds. */
public final class Constants {
    static final long SILENCE = MILLISECONDS.toNanos(750);
    static final long PING_WAIT = MILLISECONDS.toNanos(250);
    static final int PING_WAIT_ROUND_TRIPS = 2;
    static final int PING_WAITS = 2;

    static final long LEADER_COOLDOWN = SECONDS.toNanos(3);
    static final long SEARCH_BACKOFF_MIN = SECONDS.toNanos(1);
    static final long SEARCH_BACKOFF_MAX = SECONDS.toNanos(30);
    public static final long RECONNECT_INTERVAL = SECONDS.toNanos(1);
    static final long SLOW_DOWN_DEFAULT = SECONDS.toNanos(1);
    static final long SLOW_DOWN_MAX = SECONDS.toNanos(5);

    public static final long CONNECT_TIMEOUT = MILLISECONDS.toNanos(2_500);
    public static final long UPGRADE_FALLBACK = SECONDS.toNanos(1);
    public static final long UPGRADE_RETRY = SECONDS.toNanos(10);
    public static final long IDLE = SECONDS.toNanos(15);
    public static final long LOOKUP_INTERVAL_MIN = MILLISECONDS.toNanos(500);
    public static final long LOOKUP_INTERVAL_MAX = SECONDS.toNanos(60);

    public static final long READ_TIMEOUT = MILLISECONDS.toNanos(2_500);
    public static final long WATCH_POLL = SECONDS.toNanos(3);
    public static final long GAP_DELAY = SECONDS.toNanos(3);
    public static final long UNREACHABLE = SECONDS.toNanos(10);
    public static final long TRY_LOCK = SECONDS.toNanos(3);
    public static final long RELEASE_WAIT = SECONDS.toNanos(3);
    public static final long PAUSE = MILLISECONDS.toNanos(100);
    public static final int PAUSES_MAX = 3;

    public static final int PENDING_RELEASES_MAX = 4_096;
    public static final int STARTING_HOLDS_MAX = 1_024;
    public static final int PLAIN_STARTING_HOLDS_MAX = 50;
    public static final int LONG_POLLS_MAX = 100;
    public static final int BATCH_BYTES_MAX = 64 << 10;

    private Constants() {}
}
