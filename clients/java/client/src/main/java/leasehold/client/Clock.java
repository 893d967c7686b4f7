package leasehold.client;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * Counts nanoseconds, also while the machine is suspended, and never goes back.
 *
 * <p>{@link System#nanoTime} stops during a suspend on Linux and macOS. So what the wall clock gains on it is added. Taking
 * the greater of the two instead would bring a lost lock back to life once the wall clock is corrected.
 */
final class Clock {
    /** The two clocks are never read at the same moment, and this must not add up. No suspend is that short. */
    private static final long JITTER_MAX = TimeUnit.MILLISECONDS.toNanos(50);

    /**
     * @param wallOffset the wall clock minus the monotonic clock
     * @param suspended the total of all gains
     */
    private record Offsets(long wallOffset, long suspended) {}

    private final LongSupplier monotonic;
    private final LongSupplier wall;
    private final long start;
    private volatile Offsets offsets;

    Clock() {
        this(System::nanoTime, () -> TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis()));
    }

    Clock(LongSupplier monotonic, LongSupplier wall) {
        this.monotonic = monotonic;
        this.wall = wall;
        start = monotonic.getAsLong();
        offsets = new Offsets(wall.getAsLong() - start, 0);
    }

    /** Converts a duration of any size to the range from 0 to {@link Hold#NEVER}. */
    static long clampedNanos(Duration duration) {
        return Math.max(Math.min(TimeUnit.NANOSECONDS.convert(duration), Hold.NEVER), 0);
    }

    long now() {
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
