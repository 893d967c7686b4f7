package leasehold.client.internal.hold;

import java.util.Arrays;
import java.util.Set;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;

/**
 * Releases the locks when the JVM shuts down or the client is closed.
 *
 * <p>Application threads keep running during shutdown. Their work is therefore stopped first, and a lock is released
 * only once that work has ended. Any other lock expires after the JVM has halted.
 */
public final class GracefulShutdown implements Runnable {
    private static final long POLL_INTERVAL_MS = 20;
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");
    private static final Set<String> JVM_THREAD_GROUPS = Set.of("system", "InnocuousThreadGroup");
    private static final Pattern OWN_CLASSES = Pattern.compile("(java|javax|jdk|sun|com\\.sun|leasehold\\.client)\\.");

    private final Engine engine;

    GracefulShutdown(Engine engine) {
        this.engine = engine;
    }

    @Override
    public void run() {
        try {
            awaitSpringHooks();
            engine.shutDown();
            // A thread with a plain handle may finish its work undisturbed during the grace period.
            engine.holds().stream()
                    .filter(hold -> hold.hasWork() || hold.holderThread() == null || !isInUse(hold))
                    .forEach(HoldHandle::stopWork);
            awaitHolders(GracefulShutdown::mayBeInUseAtExit);
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.rejectRequests();
        engine.holds().forEach(HoldHandle::stopWork);
        engine.releaseAllExcept(mayBeInUseAtExit());
        for (var hold : engine.holds()) {
            if (hold.isInUse()) {
                BackgroundLog.log(
                        System.Logger.Level.WARNING,
                        "exiting without releasing " + String.join(", ", hold.names())
                                + ", which stays held until its lease expires: a thread may still be using it. "
                                + "Close the lock when its work ends, or raise shutdownGrace",
                        null);
            }
        }
        BackgroundLog.flush();
    }

    /** Implements {@code Locks.close}. */
    public void closeClient() {
        engine.rejectRequests();
        // End the waits first, so that they are not granted the locks that this client releases.
        engine.holds().stream().filter(hold -> !hold.isInUse()).forEach(HoldHandle::abandon);
        boolean isExiting = ShutdownHook.hasShutdownBegun();
        var wasRunning = isInUseElsewhere(isExiting);
        for (var hold : engine.holds()) {
            if (!wasRunning.test(hold)) {
                hold.abandon();
            } else if (!hold.outlivesClient()) {
                hold.stopWork();
            }
        }
        try {
            awaitHolders(() -> isInUseElsewhere(isExiting).and(hold -> !hold.outlivesClient()));
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        // A plain handle is not tied to a task and may never be closed, so a JVM that keeps running must release it.
        engine.releaseAllExcept(
                isInUseElsewhere(isExiting).and(hold -> isExiting || hold.outlivesClient() || hold.hasWork()));
    }

    private static Predicate<HoldHandle> isInUseElsewhere(boolean isExiting) {
        Predicate<HoldHandle> isUsed = isExiting ? mayBeInUseAtExit() : GracefulShutdown::isInUse;
        return isUsed.and(hold -> hold.holderThread() != Thread.currentThread());
    }

    private void awaitHolders(Supplier<Predicate<HoldHandle>> isRunning) throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(isRunning.get())) {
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

    /**
     * Returns a test for one pass over the holds, based on one dump of all stacks. A plain handle is not bound to the
     * thread that acquired it, so any thread of the application may be using it.
     */
    private static Predicate<HoldHandle> mayBeInUseAtExit() {
        boolean isApplicationRunning = Thread.getAllStackTraces().entrySet().stream()
                .anyMatch(thread -> runsApplication(thread.getKey(), thread.getValue()));
        return hold -> hold.isScoped() || !hold.isInUse()
                ? isInUse(hold)
                : isApplicationRunning || hold.holderThread() != null && isInUse(hold);
    }

    /** The threads of the JVM itself have no Java frames, or belong to the system's thread groups. */
    private static boolean runsApplication(Thread thread, StackTraceElement[] stack) {
        var group = thread.getThreadGroup();
        return stack.length > 0
                && group != null
                && !JVM_THREAD_GROUPS.contains(group.getName())
                && thread != Thread.currentThread()
                && (!thread.getName().startsWith("leasehold-") || runsCallback(stack))
                && !hasEnded(thread);
    }

    private static boolean runsCallback(StackTraceElement[] stack) {
        return Arrays.stream(stack)
                .anyMatch(frame -> !OWN_CLASSES.matcher(frame.getClassName()).lookingAt());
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
