package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import leasehold.client.Hold.State;
import leasehold.client.LockReport.Outcome;

/** Calls the {@linkplain Locks.Builder#onLock hook} with one report at a time, in order, outside the event loop. */
final class Reporter {
    private static final int PENDING_MAX = 65_536;
    private static final long FLUSH_TIMEOUT = SECONDS.toNanos(1);
    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Consumer<LockReport> hook;
    private final Executor executor;
    private final Semaphore capacity = new Semaphore(PENDING_MAX);
    private boolean hasDropped;

    Reporter(Consumer<LockReport> hook, Executor callbacks) {
        this.hook = hook;
        executor = new BoundedExecutor(1, callbacks);
    }

    /** Waits up to {@link #FLUSH_TIMEOUT} until the pending reports have been delivered. */
    void flush() {
        var flushed = new CompletableFuture<Void>();
        executor.execute(() -> flushed.complete(null));
        flushed.completeOnTimeout(null, FLUSH_TIMEOUT, NANOSECONDS).join();
    }

    private void submit(LockReport report) {
        if (capacity.tryAcquire()) {
            executor.execute(() -> deliver(report));
        } else if (!hasDropped) {
            hasDropped = true;
            LOGGER.log(System.Logger.Level.WARNING, "dropping lock reports: the onLock hook is blocked or too slow");
        }
    }

    private void deliver(LockReport report) {
        capacity.release();
        try {
            hook.accept(report);
        } catch (Throwable error) {
            LOGGER.log(System.Logger.Level.ERROR, "the onLock hook threw an exception", error);
        }
    }

    /** Turns the state changes of one hold into reports. Confined to the event loop. */
    final class Tracker {
        private final HoldDriver driver;
        private final long startedAt;
        private Duration waitTime;
        private Duration holdTime;
        private boolean isDone;

        Tracker(HoldDriver driver, long startedAt) {
            this.driver = driver;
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
            if (driver.status().state() == State.LOST) {
                report(Outcome.LOST, holdTime, driver.describeLoss());
            } else if (hold.isFinished()) { // Until then, the response to the release may still reveal a loss.
                report(Outcome.RELEASED, holdTime, null);
            }
        }

        private void report(Outcome outcome, Duration held, Loss loss) {
            isDone = outcome != Outcome.ACQUIRED;
            submit(new LockReport(driver.names(), outcome, waitTime, held, loss));
        }

        private static Outcome acquireOutcome(Hold hold) {
            if (!hold.tokens().isEmpty()) {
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
