package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;

/**
 * Logs a wait for a lock that the client has held since before the request, which may be nested in the holder's work.
 * One pass covers all holds. Confined to the event loop.
 */
public final class SelfWaitWarning {
    public static final String ADVICE = "use Locks.reentrantLock for nested calls";

    private static final long DELAY = SECONDS.toNanos(1);
    /** Threads may also just take turns, so the waits for another thread's lock are logged only this often. */
    private static final long LOG_INTERVAL = SECONDS.toNanos(10);

    private record ThreadLock(Thread thread, String name) {}

    private final Engine engine;
    private final EventLoop.Timer timer;
    private long nextLogAt = -Clock.NEVER;

    SelfWaitWarning(Engine engine) {
        this.engine = engine;
        timer = engine.loop.newTimer(this::check);
    }

    /** Called whenever a hold is found to be queued. */
    void schedule() {
        if (!timer.isSet()) {
            timer.setAfter(DELAY);
        }
    }

    void cancel() {
        timer.cancel();
    }

    private void check() {
        var heldSince = new HashMap<String, Long>();
        var threadLocks = new HashSet<ThreadLock>();
        List<HoldHandle> waiters = new ArrayList<>();
        for (var hold : engine.holds()) {
            if (hold.isOpen()) {
                for (var name : hold.names()) {
                    heldSince.merge(name, hold.grantedAt, Math::min);
                    threadLocks.add(new ThreadLock(hold.holderThread(), name));
                }
            } else if (hold.isWaiting() && !hold.isSelfWaitLogged) {
                waiters.add(hold);
                schedule();
            }
        }
        long now = engine.clock.now();
        for (var waiter : waiters) {
            var thread = waiter.holderThread();
            for (var name : now - waiter.createdAt < DELAY / 2 ? List.<String>of() : waiter.names()) {
                if (thread != null && threadLocks.contains(new ThreadLock(thread, name))) {
                    log(
                            waiter,
                            "thread \"" + thread.getName() + "\" is waiting for " + name + ", which it already holds: "
                                    + ADVICE);
                } else if (heldSince.getOrDefault(name, Clock.NEVER) <= waiter.createdAt && now >= nextLogAt) {
                    nextLogAt = now + LOG_INTERVAL;
                    log(
                            waiter,
                            "waiting for " + name + ", which this process already holds: if its holder is waiting for "
                                    + "this call, neither can continue: acquire the lock once, and pass it on");
                }
            }
        }
    }

    private static void log(HoldHandle waiter, String message) {
        waiter.isSelfWaitLogged = true;
        BackgroundLog.log(System.Logger.Level.WARNING, message, null);
    }
}
