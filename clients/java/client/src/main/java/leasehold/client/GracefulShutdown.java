package leasehold.client;

import java.time.Duration;
import java.util.Arrays;
import java.util.Set;

/**
 * Releases the locks when the JVM shuts down.
 *
 * <p>Application threads keep running during shutdown. Interruptible tasks are therefore interrupted, and each lock is
 * kept until its holder closes it, the holder's thread ends, or the grace period expires.
 */
final class GracefulShutdown implements Runnable {
    private static final long POLL_INTERVAL_MS = 20;
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");

    private final Engine engine;
    private final Duration gracePeriod;

    GracefulShutdown(Engine engine, Duration gracePeriod) {
        this.engine = engine;
        this.gracePeriod = gracePeriod;
    }

    @Override
    public void run() {
        try {
            awaitSpringHooks();
            engine.shutDown();
            engine.holds().forEach(HoldDriver::interruptWork);
            long deadline = System.nanoTime() + Clock.clampedNanos(gracePeriod);
            while (System.nanoTime() - deadline < 0 && engine.holds().stream().anyMatch(GracefulShutdown::isInUse)) {
                Thread.sleep(POLL_INTERVAL_MS);
            }
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.close();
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

    private static boolean isInUse(HoldDriver hold) {
        return hold.isInUse() && !(hold.holderThread() != null && hasEnded(hold.holderThread()));
    }

    /** Returns whether a thread has terminated, or is blocked in {@code System.exit} until this hook finishes. */
    private static boolean hasEnded(Thread thread) {
        return !thread.isAlive()
                || Arrays.stream(thread.getStackTrace())
                        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }
}
