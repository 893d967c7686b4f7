package leasehold.client.internal.hold;

import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;

/**
 * Signals the work to stop when the JVM shuts down or the client is closed.
 *
 * <p>The invariant: a lock is renewed until the application releases it, or the process ends. Any thread may be working
 * under a lock without ever touching it, such as that of an executor which another shutdown hook is draining. Both
 * endings take the same steps:
 *
 * <ol>
 *   <li>End the waits, so that they are not granted the locks that the application releases.
 *   <li>Signal the work to stop.
 *   <li>Wait, for at most the grace period, until the application has released its locks.
 *   <li>Report the rest, which are still renewed and can still be released.
 * </ol>
 */
public final class GracefulShutdown implements Runnable {
    static final long POLL_INTERVAL_MS = 20;

    private final Engine engine;
    /** Whether {@link #closeClient} has used the grace period. A lock that outlives the client still gets its own. */
    private volatile boolean hasCloseWaited;

    GracefulShutdown(Engine engine) {
        this.engine = engine;
    }

    /** Implements the shutdown hook. */
    @Override
    public void run() {
        try {
            engine.containers.awaitClosedAtExit();
            engine.shutDown();
            // A thread with a plain handle may finish its own work undisturbed during the grace period.
            HoldHandle.stopWork(openHolds(hold -> hold.hasTask() || !hasRunningHolder(hold)));
            awaitRelease(hold -> !hasCloseWaited || hold.outlivesClient());
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.rejectRequests();
        HoldHandle.stopWork(openHolds(hold -> true));
        engine.awaitPendingReleases();
        reportUnreleased();
    }

    /** Implements {@code Locks.close}. */
    public void closeClient() {
        engine.rejectRequests();
        engine.holds().stream().filter(HoldHandle::isWaiting).forEach(HoldHandle::cancelForClose);
        boolean isExiting = ShutdownHook.hasShutdownBegun();
        Predicate<HoldHandle> endsWithClient = hold -> !(hold.outlivesClient() && hasRunningHolder(hold));
        HoldHandle.stopWork(openHolds(endsWithClient));
        try {
            awaitRelease(endsWithClient);
            hasCloseWaited = isExiting;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        // A running task ends its hold itself. A plain handle may never be closed, so it gets a warning.
        openHolds(endsWithClient.and(hold -> !(hold.hasTask() && hasRunningHolder(hold))))
                .forEach(hold -> hold.keep("its client was closed"));
        engine.awaitPendingReleases();
    }

    /** Returns whether the acquiring call may still be going on in another thread. */
    private static boolean hasRunningHolder(HoldHandle hold) {
        var thread = hold.holderThread();
        return thread == null
                || thread.isAlive() && thread != Thread.currentThread() && thread != ShutdownHook.exitingThread();
    }

    private List<HoldHandle> openHolds(Predicate<HoldHandle> filter) {
        return engine.holds().stream().filter(HoldHandle::isOpen).filter(filter).toList();
    }

    private void awaitRelease(Predicate<HoldHandle> isAwaited) throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(isAwaited.and(HoldHandle::isOpen))) {
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }

    private void reportUnreleased() {
        var unreleased = engine.holds().stream().filter(HoldHandle::mayExpire).toList();
        if (engine.isReal() && !unreleased.isEmpty()) {
            BackgroundLog.printToStderr(
                    unreleased.stream().map(GracefulShutdown::describe).collect(Collectors.joining("\n")));
        }
        BackgroundLog.flush();
    }

    /** Another hook may keep the JVM running after this one, so the message must not rule out a later release. */
    private static String describe(HoldHandle hold) {
        return "leasehold: not yet released at shutdown: " + String.join(", ", hold.names())
                + (hold.isOpen()
                        ? ", which stays held until it is closed or its lease expires: "
                                + "other threads may still be working under it. "
                                + "Close the lock, or return from its block, when the work has stopped"
                        : ", which may stay held until its lease expires: no node has confirmed its release yet");
    }
}
