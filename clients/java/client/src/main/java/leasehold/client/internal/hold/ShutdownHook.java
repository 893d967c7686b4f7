package leasehold.client.internal.hold;

import leasehold.client.internal.common.Threads;

/**
 * A shutdown hook that is registered only while it is needed, so that an unused client can be unloaded. Confined to the
 * event loop.
 */
final class ShutdownHook {
    private static volatile Thread exitingThread;

    private final Thread thread;
    private boolean isRegistered;

    ShutdownHook(String name, Runnable task) {
        thread = new Threads.Own(task, name) {
            /** The JVM starts the hooks on the thread that exits. */
            @Override
            public void start() {
                exitingThread = Thread.currentThread();
                super.start();
            }
        };
    }

    /** Returns the thread that is waiting for the hooks, as in {@code System.exit}, or null before that. */
    static Thread exitingThread() {
        return exitingThread;
    }

    /** The exiting thread starts the hooks one by one, and only then waits for them. */
    static boolean haveAllHooksStarted() {
        var exiting = exitingThread;
        return exiting != null && exiting.getState() == Thread.State.WAITING;
    }

    /**
     * Returns whether application code can still run on any thread but the current one. That includes idle threads,
     * daemon threads and hooks that have yet to start. It excludes the exiting thread, which never returns.
     */
    static boolean canOtherThreadRun() {
        return hasShutdownBegun() && !haveAllHooksStarted()
                || Threads.ofApplication().stream()
                        .anyMatch(thread -> thread != Thread.currentThread() && thread != exitingThread)
                || Threads.mayHaveVirtualThreads();
    }

    static boolean hasShutdownBegun() {
        try {
            Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
            return false;
        } catch (IllegalStateException shuttingDown) {
            return true;
        }
    }

    void register() {
        if (!isRegistered) {
            try {
                Runtime.getRuntime().addShutdownHook(thread);
                isRegistered = true;
            } catch (IllegalStateException shuttingDown) {
                // Other hooks may still need locks. Any lock that they do not release expires.
            }
        }
    }

    void unregister() {
        if (isRegistered) {
            try {
                Runtime.getRuntime().removeShutdownHook(thread);
                isRegistered = false;
            } catch (IllegalStateException shuttingDown) {
                // The hook is already running.
            }
        }
    }
}
