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

    private static String describeExpiry(HoldHandle hold) {
        return "leasehold: exiting without releasing " + String.join(", ", hold.names())
                + ", which stays held until its lease expires: "
                + (hold.isInUse()
                        ? "a thread may still be using it. Close the lock when its work ends, or raise shutdownGrace"
                        : "no node has confirmed its release");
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
        boolean isAlone = Threads.ofApplication().stream().noneMatch(GracefulShutdown::isRunning);
        return hold -> hold.isInUse()
                && (hold.isScoped()
                        || hold.users().anyMatch(user -> isRunning(user) && !Threads.isIdleOwn(user))
                        || !isAlone && !isMainOrExiting(hold.holderThread()));
    }

    /** Java identifies the main thread only by its name. */
    private static boolean isMainOrExiting(Thread thread) {
        return thread != null && (thread.getName().equals("main") || thread.isAlive() && !isRunning(thread));
    }

    /** Returns whether a thread can still work. The exiting thread is blocked until the hooks have finished. */
    private static boolean isRunning(Thread thread) {
        return thread != null
                && thread.isAlive()
                && thread != Thread.currentThread()
                && thread != ShutdownHook.exitingThread();
    }
}
