package leasehold.client.internal.hold;

/**
 * Notices that {@code main} has ended with an uncaught exception, which the JVM does not tell a shutdown hook. It
 * passes the exception on to the thread's previous handler.
 */
final class CrashDetector implements Thread.UncaughtExceptionHandler {
    private static volatile boolean hasMainCrashed;

    private final Thread.UncaughtExceptionHandler previous;

    private CrashDetector(Thread.UncaughtExceptionHandler previous) {
        this.previous = previous;
    }

    /**
     * Watches the current thread if it is the main thread. A handler keeps its class loader alive, so nothing is
     * watched if a container has loaded this client and may unload it.
     */
    static void watchIfMain() {
        var thread = Thread.currentThread();
        var handler = thread.getUncaughtExceptionHandler();
        if (thread.getName().equals("main")
                && CrashDetector.class.getClassLoader() == ClassLoader.getSystemClassLoader()
                && !(handler instanceof CrashDetector)) {
            thread.setUncaughtExceptionHandler(new CrashDetector(handler));
        }
    }

    static boolean hasMainCrashed() {
        return hasMainCrashed;
    }

    @Override
    public void uncaughtException(Thread thread, Throwable error) {
        hasMainCrashed = true; // Set first, because the previous handler may exit.
        previous.uncaughtException(thread, error);
    }
}
