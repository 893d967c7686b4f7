package leasehold.client.internal.hold;

/**
 * A shutdown hook that is registered only while it is needed, so that an unused client can be unloaded. Confined to the
 * event loop.
 */
final class ShutdownHook {
    private static volatile Thread exitingThread;

    private final Thread thread;
    private boolean isRegistered;

    ShutdownHook(String name, Runnable task) {
        thread = new Thread(null, task, name, 0, false) {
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
