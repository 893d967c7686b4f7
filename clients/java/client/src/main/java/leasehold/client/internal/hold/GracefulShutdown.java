package leasehold.client.internal.hold;

import static leasehold.client.internal.hold.ShutdownScope.CLIENT;
import static leasehold.client.internal.hold.ShutdownScope.JVM;

import java.util.function.Predicate;
import java.util.stream.Collectors;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Threads;

/**
 * Releases the locks when the JVM shuts down or the client is closed. Both take the same steps:
 *
 * <ol>
 *   <li>End the waits, so that they are not granted the locks that this client releases.
 *   <li>Release the holds that are not {@linkplain ShutdownScope in use}, and signal the work under the others to stop.
 *   <li>Wait for that work, for at most the grace period.
 *   <li>Release the rest, except for the holds that are still in use.
 * </ol>
 */
public final class GracefulShutdown implements Runnable {
    private static final long POLL_INTERVAL_MS = 20;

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
            awaitSpringHooks();
            engine.shutDown();
            // A thread with a plain handle may finish its own work undisturbed during the grace period.
            releaseOrSignal(JVM, hold -> hold.hasTask() || !ShutdownScope.isRunning(hold.holderThread()));
            awaitWork(JVM, hold -> !hasCloseWaited || hold.outlivesClient());
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.rejectRequests();
        var kept = engine.holds().stream().filter(JVM.inUse()).collect(Collectors.toSet());
        kept.forEach(HoldHandle::stopWork);
        engine.releaseAllExcept(kept::contains, JVM::release);
        reportUnreleased();
    }

    /** Implements {@code Locks.close}. */
    public void closeClient() {
        engine.rejectRequests();
        engine.holds().stream().filter(hold -> !hold.isOpen()).forEach(HoldHandle::abandon);
        var scope = ShutdownHook.hasShutdownBegun() ? JVM : CLIENT;
        if (scope == JVM && !engine.holds().isEmpty()) {
            ShutdownHook.awaitExitingThread(POLL_INTERVAL_MS);
        }
        Predicate<HoldHandle> endsWithClient = hold -> !hold.outlivesClient();
        releaseOrSignal(scope, endsWithClient);
        try {
            awaitWork(scope, endsWithClient);
            if (scope == JVM) {
                hasCloseWaited = true;
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        var isKept = scope.inUse();
        if (scope == CLIENT) {
            // A plain handle has no task and may never be closed, so a JVM that keeps running must release it.
            isKept = isKept.and(hold -> hold.outlivesClient() || hold.hasTask());
        }
        engine.releaseAllExcept(isKept, scope::release);
    }

    private void releaseOrSignal(ShutdownScope scope, Predicate<HoldHandle> isSignaled) {
        var isInUse = scope.inUse();
        for (var hold : engine.holds().stream().filter(HoldHandle::isOpen).toList()) {
            if (!isInUse.test(hold)) {
                scope.release(hold);
            } else if (isSignaled.test(hold)) {
                hold.stopWork();
            }
        }
    }

    private void awaitWork(ShutdownScope scope, Predicate<HoldHandle> isAwaited) throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(scope.inUse().and(isAwaited))) {
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }

    /** Waits for Spring's shutdown hook, which finishes work that may still need locks, and then closes this client. */
    private static void awaitSpringHooks() throws InterruptedException {
        Thread.sleep(POLL_INTERVAL_MS); // Hooks start concurrently, so give Spring's hook time to start.
        for (var thread : Threads.ofApplication()) {
            if (Threads.isSpringHook(thread)) {
                thread.join();
            }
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
                        ? ", which stays held until it is closed or its lease expires: a thread may still be using it. "
                                + "Close the lock when its work ends, or raise shutdownGrace"
                        : ", which may stay held until its lease expires: no node has confirmed its release yet");
    }
}
