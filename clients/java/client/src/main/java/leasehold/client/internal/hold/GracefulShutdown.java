package leasehold.client.internal.hold;

import java.util.List;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Threads;

/**
 * Ends the holds when the JVM shuts down or the client is closed.
 *
 * <p>The invariant: a lock that the application has not released is released only if no other thread can run. Any
 * thread may be working under a lock without ever touching it, such as that of an executor which another shutdown hook
 * is draining. Both endings take the same steps:
 *
 * <ol>
 *   <li>End the waits, so that they are not granted the locks that this client releases.
 *   <li>Signal the work to stop.
 *   <li>Wait, for at most the grace period, until the application has released its locks or no other thread is left.
 *   <li>Leave the rest to expire. During the JVM's shutdown, they are renewed until it halts.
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
        engine.holds().forEach(HoldHandle::wake); // Resumes the renewals of the locks that were left to expire.
        try {
            awaitSpringHooks();
            engine.shutDown();
            releaseIfOnlyThread(HoldHandle::releaseAtExit);
            // A thread with a plain handle may finish its own work undisturbed during the grace period.
            HoldHandle.stopWork(openHolds(hold -> hold.hasTask() || !hasRunningHolder(hold)));
            awaitRelease(hold -> !hasCloseWaited || hold.outlivesClient(), HoldHandle::releaseAtExit);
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
        Consumer<HoldHandle> release = isExiting ? HoldHandle::releaseAtExit : HoldHandle::abandon;
        Predicate<HoldHandle> endsWithClient = hold -> !(hold.outlivesClient() && hasRunningHolder(hold));
        releaseIfOnlyThread(release);
        HoldHandle.stopWork(openHolds(endsWithClient));
        try {
            awaitRelease(endsWithClient, release);
            hasCloseWaited = isExiting;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        // A running task ends its hold itself. A plain handle may never be closed, so it must not be renewed for ever.
        openHolds(endsWithClient.and(hold -> !(hold.hasTask() && hasRunningHolder(hold))))
                .forEach(HoldHandle::leaveToExpire);
        engine.awaitPendingReleases();
    }

    /** Returns whether the acquiring call may still be going on in another thread. This never justifies a release. */
    private static boolean hasRunningHolder(HoldHandle hold) {
        var thread = hold.holderThread();
        return thread == null
                || thread.isAlive() && thread != Thread.currentThread() && thread != ShutdownHook.exitingThread();
    }

    private List<HoldHandle> openHolds(Predicate<HoldHandle> filter) {
        return engine.holds().stream().filter(HoldHandle::isOpen).filter(filter).toList();
    }

    /** An unfinished asynchronous task keeps its lock, because it can go on without a thread, as with pending I/O. */
    private void releaseIfOnlyThread(Consumer<HoldHandle> release) {
        var holds = openHolds(hold -> !hold.hasAsyncTask());
        if (!holds.isEmpty() && !ShutdownHook.canOtherThreadRun()) {
            holds.forEach(release);
        }
    }

    private void awaitRelease(Predicate<HoldHandle> isAwaited, Consumer<HoldHandle> release)
            throws InterruptedException {
        long deadline = System.nanoTime() + Clock.clampedNanos(engine.settings.shutdownGrace());
        while (System.nanoTime() - deadline < 0 && engine.anyHold(isAwaited.and(HoldHandle::isOpen))) {
            Thread.sleep(POLL_INTERVAL_MS);
            releaseIfOnlyThread(release);
        }
    }

    /** Waits for Spring's shutdown hook, which finishes work that may still need locks, and then closes this client. */
    private static void awaitSpringHooks() throws InterruptedException {
        do { // Sleeping first also lets brief hooks end, such as that of java.util.logging.
            Thread.sleep(POLL_INTERVAL_MS);
        } while (!ShutdownHook.haveAllHooksStarted());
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
                        ? ", which stays held until it is closed or its lease expires: " + HoldHandle.EXPIRY_ADVICE
                        : ", which may stay held until its lease expires: no node has confirmed its release yet");
    }
}
