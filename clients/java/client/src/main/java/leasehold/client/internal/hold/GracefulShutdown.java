package leasehold.client.internal.hold;

import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Threads;

/**
 * Releases the locks when the JVM shuts down or the client is closed.
 *
 * <p>Application threads keep running during shutdown, so a lock is released only if none of them can be working under
 * it. {@code docs/reference/clients.md} has the rule.
 */
public final class GracefulShutdown implements Runnable {
    private static final long POLL_INTERVAL_MS = 20;
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");

    private final Engine engine;
    /** Whether {@link #closeClient} has used the grace period. A lock that outlives the client still gets its own. */
    private volatile boolean hasCloseWaited;

    GracefulShutdown(Engine engine) {
        this.engine = engine;
    }

    @Override
    public void run() {
        try {
            awaitSpringHooks();
            engine.shutDown();
            var mayBeInUse = mayBeInUseAtExit();
            for (var hold : engine.holds().stream().filter(HoldHandle::isInUse).toList()) {
                if (!mayBeInUse.test(hold)) {
                    hold.releaseAtExit();
                } else if (hold.hasWork() || !isRunning(hold.holderThread())) {
                    // A thread with a plain handle may finish its own work undisturbed during the grace period.
                    hold.stopWork();
                }
            }
            awaitHolders(() -> mayBeInUseAtExit().and(hold -> !hasCloseWaited || hold.outlivesClient()));
        } catch (InterruptedException interrupted) {
            // Treat an interrupt as a request to skip the rest of the grace period.
        }
        engine.rejectRequests();
        var inUse = engine.holds().stream().filter(mayBeInUseAtExit()).toList();
        inUse.forEach(HoldHandle::stopWork);
        engine.releaseAllExcept(Set.copyOf(inUse)::contains, HoldHandle::releaseAtExit);
        var expiring = engine.holds().stream().filter(HoldHandle::mayExpire).toList();
        if (engine.isReal() && !expiring.isEmpty()) {
            BackgroundLog.printToStderr(
                    expiring.stream().map(GracefulShutdown::describeExpiry).collect(Collectors.joining("\n")));
        }
        BackgroundLog.flush();
    }

    /** Implements {@code Locks.close}. */
    public void closeClient() {
        engine.rejectRequests();
        // End the waits first, so that they are not granted the locks that this client releases.
        engine.holds().stream().filter(hold -> !hold.isInUse()).forEach(HoldHandle::abandon);
        if (ShutdownHook.hasShutdownBegun()) {
            if (!engine.holds().isEmpty()) {
                ShutdownHook.awaitExitingThread(POLL_INTERVAL_MS);
            }
            hasCloseWaited |= stopHolders(GracefulShutdown::mayBeInUseAtExit, HoldHandle::releaseAtExit);
            engine.releaseAllExcept(mayBeInUseAtExit(), HoldHandle::releaseAtExit);
        } else {
            stopHolders(() -> GracefulShutdown::isInUseElsewhere, HoldHandle::abandon);
            // A plain handle has no task and may never be closed, so a JVM that keeps running must release it.
            engine.releaseAllExcept(
                    hold -> isInUseElsewhere(hold) && (hold.outlivesClient() || hold.hasWork()), HoldHandle::abandon);
        }
    }

    /** Releases the unused locks, and stops and awaits the work under the others. Returns false if interrupted. */
    private boolean stopHolders(Supplier<Predicate<HoldHandle>> isInUse, Consumer<HoldHandle> release) {
        var wasInUse = isInUse.get();
        for (var hold : engine.holds()) {
            if (!wasInUse.test(hold)) {
                release.accept(hold);
            } else if (!hold.outlivesClient()) {
                hold.stopWork();
            }
        }
        try {
            awaitHolders(() -> isInUse.get().and(hold -> !hold.outlivesClient()));
            return true;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    private static boolean isInUseElsewhere(HoldHandle hold) {
        return hold.isInUse() && (hold.holderThread() == null || isRunning(hold.holderThread()));
    }

    private void awaitHolders(Supplier<Predicate<HoldHandle>> isRunning) throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(isRunning.get())) {
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }

    /** Another hook may keep the JVM running after this one, so the lock can still be released after this message. */
    private static String describeExpiry(HoldHandle hold) {
        return "leasehold: exiting without releasing " + String.join(", ", hold.names())
                + (hold.isInUse()
                        ? ", which stays held until it is closed or its lease expires: a thread may still be using it. "
                                + "Close the lock when its work ends, or raise shutdownGrace"
                        : ", which may stay held until its lease expires: no node has confirmed its release yet");
    }

    /** Waits for Spring's shutdown hook, which finishes work that may still need locks, and then closes this client. */
    private static void awaitSpringHooks() throws InterruptedException {
        Thread.sleep(POLL_INTERVAL_MS); // Hooks start concurrently, so give Spring's hook time to start.
        for (var thread : Threads.ofApplication()) {
            if (SPRING_HOOK_NAMES.contains(thread.getName())) {
                thread.join();
            }
        }
    }

    /** Returns a test for one pass over the holds. Virtual threads cannot be listed, so a lock's users always count. */
    private static Predicate<HoldHandle> mayBeInUseAtExit() {
        var others = Threads.ofApplication().stream()
                .filter(GracefulShutdown::isRunning)
                .toList();
        // If the launcher began the shutdown, all non-daemon threads had ended, so any that run now belong to hooks.
        boolean hasWorkers = !Threads.isLauncher(ShutdownHook.exitingThread())
                && others.stream().anyMatch(thread -> !thread.isDaemon());
        return hold -> hold.isInUse()
                && (hold.isScoped()
                        || hold.users().anyMatch(user -> isRunning(user) && !Threads.isIdleOwn(user))
                        || !others.isEmpty() && !endsProgram(hold.holderThread(), hasWorkers));
    }

    /**
     * Returns whether the program ends with this thread, and with it the work under the thread's locks.
     *
     * <p>That holds for the exiting thread, and for the main thread unless it has left workers behind. A service may
     * acquire a lock in {@code main}, start an executor, and return. On SIGTERM, that executor finishes its job under
     * the lock, perhaps without ever touching it. Java identifies the main thread only by its name.
     */
    private static boolean endsProgram(Thread thread, boolean hasWorkers) {
        if (thread == null) {
            return false;
        }
        return thread.isAlive() ? !isRunning(thread) : thread.getName().equals("main") && !hasWorkers;
    }

    /** Returns whether a thread can still work. The exiting thread is blocked until the hooks have finished. */
    private static boolean isRunning(Thread thread) {
        return thread != null
                && thread.isAlive()
                && thread != Thread.currentThread()
                && thread != ShutdownHook.exitingThread();
    }
}
