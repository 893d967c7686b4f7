package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Collections;
import leasehold.client.internal.common.EventLoop;

/** Logs a warning when a thread waits for a lock that it acquired itself. */
public final class SelfWaitWarning {
    public static final String ADVICE = "use Locks.reentrantLock for nested calls";

    /** The check scans all holds of the client, so waits that end sooner than this skip it. */
    private static final long DELAY = MILLISECONDS.toNanos(100);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private SelfWaitWarning() {}

    /** Schedules the check for a queued hold. Must be called on the event loop. */
    static EventLoop.Timer schedule(Engine engine, HoldHandle waiter) {
        var timer = engine.loop.newTimer(() -> engine.callbacks.execute(() -> check(engine, waiter)));
        timer.setAfter(DELAY);
        return timer;
    }

    private static void check(Engine engine, HoldHandle waiter) {
        var thread = waiter.holderThread();
        if (engine.anyHold(other -> other != waiter
                        && other.holderThread() == thread
                        && other.isInUse()
                        && !Collections.disjoint(other.names(), waiter.names()))
                && waiter.isWaiting()) {
            LOGGER.log(
                    System.Logger.Level.WARNING,
                    "thread \"" + thread.getName() + "\" is waiting for " + String.join(", ", waiter.names())
                            + ", which it already holds: " + ADVICE);
        }
    }
}
