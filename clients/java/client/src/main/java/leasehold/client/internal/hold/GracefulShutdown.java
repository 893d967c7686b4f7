package leasehold.client.internal.hold;

import java.util.Arrays;
import java.util.Set;
import java.util.function.Predicate;
import leasehold.client.internal.common.Clock;

/**
 * Releases the locks when the JVM shuts down or the client is closed.
 *
 * <p>Application threads keep running during shutdown. Interruptible tasks are therefore interrupted, and each lock is
 * kept until its holder closes it, the holder's thread ends, or the grace period expires.
 */
public final class GracefulShutdown implements Runnable {
    private static final long POLL_INTERVAL_MS = 20;
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");

    private final Engine engine;

    GracefulShutdown(Engine engine) {
        this.engine = engine;
    }

    @Override
    public void run() {
        try {
            awaitSpringHooks();
            engine.shutDown();
            engine.holds().stream().filter(HoldHandle::hasWork).forEach(HoldHandle::stopWork);
            awaitHolders(GracefulShutdown::isInUse);
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.rejectRequests();
        engine.releaseAllExcept(hold -> false);
    }

    /** Implements {@code Locks.close}. */
    public void closeClient() {
        engine.rejectRequests();
        // End the waits first, so that they are not granted the locks that this client releases.
        engine.holds().stream().filter(hold -> !hold.isInUse()).forEach(HoldHandle::abandon);
        Predicate<HoldHandle> isRunning = hold -> hold.holderThread() != Thread.currentThread() && isInUse(hold);
        for (var hold : engine.holds()) {
            if (!isRunning.test(hold)) {
                hold.abandon();
            } else if (!hold.outlivesClient()) {
                hold.stopWork();
            }
        }
        try {
            awaitHolders(hold -> !hold.outlivesClient() && isRunning.test(hold));
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        // A plain handle is not tied to a task and may never be closed, so it is kept only for the grace period.
        engine.releaseAllExcept(hold -> (hold.outlivesClient() || hold.hasWork()) && isRunning.test(hold));
    }

    private void awaitHolders(Predicate<HoldHandle> isRunning) throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(isRunning)) {
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }

    /** Waits for Spring's shutdown hook, which finishes work that may still need locks, and then closes this client. */
    private static void awaitSpringHooks() throws InterruptedException {
        Thread.sleep(POLL_INTERVAL_MS); // Hooks start concurrently, so give Spring's hook time to start.
        for (var thread : Thread.getAllStackTraces().keySet()) {
            if (SPRING_HOOK_NAMES.contains(thread.getName())) {
                thread.join();
            }
        }
    }

    private static boolean isInUse(HoldHandle hold) {
        return hold.isInUse() && !(hold.holderThread() != null && hasEnded(hold.holderThread()));
    }

    /** Returns whether a thread has terminated, or is blocked in {@code System.exit} until this hook finishes. */
    private static boolean hasEnded(Thread thread) {
        return !thread.isAlive()
                || Arrays.stream(thread.getStackTrace())
                        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }
}
