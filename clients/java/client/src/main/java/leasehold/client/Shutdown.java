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
final class Shutdown implements Runnable {
    private static final long LOOK_MS = 20;
    private static final Set<String> SPRING = Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");

    private final Engine engine;
    private final Duration grace;

    Shutdown(Engine engine, Duration grace) {
        this.engine = engine;
        this.grace = grace;
    }

    @Override
    public void run() {
        try {
            awaitSpring();
            engine.shutDown();
            engine.holds().forEach(Keeper::interruptWork);
            long end = System.nanoTime() + Clock.nanos(grace);
            while (System.nanoTime() - end < 0 && engine.holds().stream().anyMatch(Shutdown::isInUse)) {
                Thread.sleep(LOOK_MS);
            }
        } catch (InterruptedException hurry) {
            // Nobody interrupts this thread, unless it is to end soon.
        }
        engine.close();
    }

    /** Spring has a hook, too. It lets the work of an application end, which may need locks, and then closes this client. */
    private static void awaitSpring() throws InterruptedException {
        Thread.sleep(LOOK_MS); // All hooks start at the same time.
        for (var thread : Thread.getAllStackTraces().keySet()) {
            if (SPRING.contains(thread.getName())) {
                thread.join();
            }
        }
    }

    private static boolean isInUse(Keeper hold) {
        return hold.isInUse() && !(hold.holder() != null && hasEnded(hold.holder()));
    }

    /** Whether a thread has ended, or waits in {@code System.exit} for the end of this hook. */
    private static boolean hasEnded(Thread thread) {
        return !thread.isAlive()
                || Arrays.stream(thread.getStackTrace())
                        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }
}
