package leasehold.client.internal.common;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * A monotonic nanosecond clock that includes the time during which the machine was suspended.
 *
 * <p>{@link System#nanoTime} stops during a suspend on Linux and macOS, so this clock adds any time that the wall clock
 * gains on it. Using the greater of the two clocks instead would revive an expired lock when the wall clock is set
 * back.
 */
public final class Clock {
    /** A time in the far future that still leaves room to add a duration without overflow. */
    public static final long NEVER = Long.MAX_VALUE / 2;

    /**
     * Gains up to this size are ignored: the two clocks are never read at the same instant, and that error must not
     * accumulate. A real suspend always lasts longer.
     */
    private static final long JITTER_MAX = TimeUnit.MILLISECONDS.toNanos(50);

    /**
     * @param wallOffset the wall clock minus the monotonic clock
     * @param suspended the total time that the wall clock has gained
     */
    private record Offsets(long wallOffset, long suspended) {}

    private final LongSupplier monotonic;
    private final LongSupplier wall;
    private final long start;
    private volatile Offsets offsets;

    public Clock() {
        this(System::nanoTime, () -> TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis()));
    }

    public Clock(LongSupplier monotonic, LongSupplier wall) {
        this.monotonic = monotonic;
        this.wall = wall;
        start = monotonic.getAsLong();
        offsets = new Offsets(wall.getAsLong() - start, 0);
    }

    /** Converts a duration to nanoseconds, clamped to the range from 0 to {@link #NEVER}. */
    public static long clampedNanos(Duration duration) {
        return Math.clamp(TimeUnit.NANOSECONDS.convert(duration), 0, NEVER);
    }

    public long now() {
        var current = offsets;
        long now = monotonic.getAsLong();
        long gain = wall.getAsLong() - now - current.wallOffset();
        return gain >= 0 && gain <= JITTER_MAX ? now - start + current.suspended() : adjust();
    }

    private synchronized long adjust() {
        long now = monotonic.getAsLong();
        long gain = wall.getAsLong() - now - offsets.wallOffset();
        if (gain > JITTER_MAX || gain < 0) {
            offsets = new Offsets(offsets.wallOffset() + gain, offsets.suspended() + Math.max(gain, 0));
        }
        return now - start + offsets.suspended();
    }
}
