package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import leasehold.client.LockReport.Outcome;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.BoundedExecutor;
import leasehold.client.internal.common.Futures;
import leasehold.client.internal.hold.Hold.State;

/** Calls the {@code onLock} hook with one report at a time, in order, outside the event loop. */
public final class Reporter {
    /** {@code loss} is null unless the outcome is {@link Outcome#LOST}. */
    public record Report(List<String> names, Outcome outcome, Duration waitTime, Duration holdTime, HoldStatus loss) {}

    private static final int PENDING_MAX = 65_536;
    private static final long FLUSH_TIMEOUT = SECONDS.toNanos(1);
    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Consumer<Report> hook;
    private final Executor executor;
    private final Semaphore capacity = new Semaphore(PENDING_MAX);
    private boolean hasDropped;

    Reporter(Consumer<Report> hook, Executor callbacks) {
        this.hook = hook;
        executor = new BoundedExecutor(1, callbacks);
    }

    /** Waits up to {@link #FLUSH_TIMEOUT} until the pending reports have been delivered. */
    void flush() {
        var flushed = new CompletableFuture<Void>();
        executor.execute(() -> flushed.complete(null));
        Futures.awaitUninterruptibly(flushed, FLUSH_TIMEOUT);
    }

    private void submit(Report report) {
        if (capacity.tryAcquire()) {
            executor.execute(() -> deliver(report));
        } else if (!hasDropped) {
            hasDropped = true;
            BackgroundLog.log(
                    System.Logger.Level.WARNING, "dropping lock reports: the onLock hook is blocked or too slow", null);
        }
    }

    private void deliver(Report report) {
        capacity.release();
        try {
            hook.accept(report);
        } catch (Throwable error) {
            LOGGER.log(System.Logger.Level.ERROR, "the onLock hook threw an exception", error);
        }
    }

    /** Turns the state changes of one hold into reports. Confined to the event loop. */
    final class Tracker {
        private final HoldHandle handle;
        private final long startedAt;
        private Duration waitTime;
        private Duration holdTime;
        private boolean isDone;

        Tracker(HoldHandle handle, long startedAt) {
            this.handle = handle;
            this.startedAt = startedAt;
        }

        void update(Hold hold, long now) {
            if (isDone || hold.state() == State.WAITING) {
                return;
            }
            if (waitTime == null) {
                waitTime = Duration.ofNanos(now - startedAt);
                report(acquireOutcome(hold), Duration.ZERO, null);
            }
            if (isDone || hold.state() == State.HELD) {
                return;
            }
            if (holdTime == null) {
                holdTime = Duration.ofNanos(now - startedAt).minus(waitTime);
            }
            if (handle.status().state() == State.LOST) {
                report(Outcome.LOST, holdTime, handle.status());
            } else if (hold.isClosed()) { // Until then, the response to the release may still reveal a loss.
                report(Outcome.RELEASED, holdTime, null);
            }
        }

        private void report(Outcome outcome, Duration held, HoldStatus loss) {
            isDone = outcome != Outcome.ACQUIRED;
            submit(new Report(handle.names(), outcome, waitTime, held, loss));
        }

        private static Outcome acquireOutcome(Hold hold) {
            if (hold.wasGranted()) {
                return Outcome.ACQUIRED;
            }
            return switch (hold.state()) {
                case REFUSED -> Outcome.BUSY;
                case RELEASED -> Outcome.CANCELLED;
                default -> Outcome.FAILED;
            };
        }
    }
}
