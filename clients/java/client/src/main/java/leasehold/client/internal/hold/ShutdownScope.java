package leasehold.client.internal.hold;

import java.util.function.Predicate;
import leasehold.client.internal.common.Threads;

/**
 * What is shutting down. That decides which holds are <em>in use</em>: open, and with another thread that may be
 * working under them. {@code docs/reference/clients.md} has the rule.
 */
enum ShutdownScope {
    /** The client is closed, and the JVM keeps running. */
    CLIENT {
        @Override
        Predicate<HoldHandle> inUse() {
            return hold -> hold.isOpen() && (hold.holderThread() == null || isRunning(hold.holderThread()));
        }

        @Override
        void release(HoldHandle hold) {
            hold.abandon();
        }
    },

    /** The JVM is exiting. Application threads keep running until it halts. */
    JVM {
        @Override
        Predicate<HoldHandle> inUse() {
            var others = Threads.ofApplication().stream()
                    .filter(ShutdownScope::isRunning)
                    .toList();
            // If the launcher began the shutdown, all non-daemon threads had ended, so any that run now are hooks.
            boolean hasWorkers = !Threads.isLauncher(ShutdownHook.exitingThread())
                    && others.stream().anyMatch(thread -> !thread.isDaemon());
            return hold -> {
                if (!hold.isOpen()) {
                    return false;
                }
                // Virtual threads cannot be listed, so a hold's own task and users are checked separately.
                if (hold.isScoped() || hold.users().anyMatch(user -> isRunning(user) && !Threads.isIdleOwn(user))) {
                    return true;
                }
                // Any other thread may work under the locks without touching them.
                return !others.isEmpty() && !endsProgram(hold.holderThread(), hasWorkers);
            };
        }

        @Override
        void release(HoldHandle hold) {
            hold.releaseAtExit();
        }
    };

    /** Returns a test for one pass over the holds. It may rely on the threads that are running now. */
    abstract Predicate<HoldHandle> inUse();

    /** Releases the locks. The holder gets a loss signal only if the program goes on. */
    abstract void release(HoldHandle hold);

    /** Returns whether another thread can still work. The exiting thread is blocked until the hooks have finished. */
    static boolean isRunning(Thread thread) {
        return thread != null
                && thread.isAlive()
                && thread != Thread.currentThread()
                && thread != ShutdownHook.exitingThread();
    }

    /**
     * Returns whether the program ends with this thread, and with it the work under the thread's locks.
     *
     * <p>That holds for the exiting thread, and for the main thread unless it has left workers behind. A service may
     * acquire a lock in {@code main}, start an executor, and return. On SIGTERM, that executor finishes its job under
     * the lock, perhaps without ever touching it.
     */
    private static boolean endsProgram(Thread thread, boolean hasWorkers) {
        if (thread == null) {
            return false;
        }
        return thread.isAlive() ? !isRunning(thread) : Threads.isMain(thread) && !hasWorkers;
    }
}
