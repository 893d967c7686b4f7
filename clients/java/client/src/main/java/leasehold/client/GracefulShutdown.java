package leasehold.client;

import java.time.Duration;
import java.util.Arrays;
import java.util.Set;

/**
 * Releases the locks when the JVM shuts down.
 *
 * <p>Threads go on while it does. So work that can be interrupted is, and a lock is kept until its holder has closed it or
 * cannot go on, for as long as the grace period lasts.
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
            // Nobody interrupts this thread, unless it is to end soon.
        }
        engine.close();
    }

    /** Spring has a hook, too. It lets the work of an application end, which may need locks, and then closes this client. */
    private static void awaitSpringHooks() throws InterruptedException {
        Thread.sleep(POLL_INTERVAL_MS); // All hooks start at the same time.
        for (var thread : Thread.getAllStackTraces().keySet()) {
            if (SPRING_HOOK_NAMES.contains(thread.getName())) {
                thread.join();
            }
        }
    }

    private static boolean isInUse(HoldDriver hold) {
        return hold.isInUse() && !(hold.holderThread() != null && hasEnded(hold.holderThread()));
    }

    /** Whether a thread has ended, or waits in {@code System.exit} for the end of this hook. */
    private static boolean hasEnded(Thread thread) {
        return !thread.isAlive()
                || Arrays.stream(thread.getStackTrace())
                        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }
}
