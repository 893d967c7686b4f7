package leasehold.client.internal.common;

import java.util.Arrays;
import java.util.List;
import java.util.Set;

/** Distinguishes the application's threads from those of the JVM and of this library. */
public final class Threads {
    private static final Set<String> JVM_GROUPS = Set.of("system", "InnocuousThreadGroup");
    // Neither the JDK nor Spring has an API that identifies these threads, so their names must do.
    private static final String MAIN_NAME = "main";
    private static final String LAUNCHER_NAME = "DestroyJavaVM";
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");

    private Threads() {}

    /** A thread of this library. It counts as the application's while it runs a callback. */
    public static class Own extends Thread {
        private volatile boolean isInCallback;

        public Own(Runnable task, String name) {
            super(null, task, name, 0, false);
        }
    }

    /** Returns the live platform threads that may be running application code. */
    public static List<Thread> ofApplication() {
        var root = Thread.currentThread().getThreadGroup();
        while (root.getParent() != null) {
            root = root.getParent();
        }
        var threads = new Thread[root.activeCount() + 1];
        int count;
        while ((count = root.enumerate(threads)) == threads.length) {
            threads = new Thread[2 * count];
        }
        return Arrays.stream(threads, 0, count)
                .filter(Threads::belongsToApplication)
                .toList();
    }

    /** Returns whether a thread belongs to this library, and runs no application code at the moment. */
    public static boolean isIdleOwn(Thread thread) {
        return thread instanceof Own own && !own.isInCallback;
    }

    /**
     * Returns whether this is the launcher's thread. It replaces the main thread when {@code main} returns, waits for
     * all non-daemon threads, and then runs the shutdown hooks.
     */
    public static boolean isLauncher(Thread thread) {
        return thread != null && thread.getName().equals(LAUNCHER_NAME);
    }

    public static boolean isMain(Thread thread) {
        return thread.getName().equals(MAIN_NAME);
    }

    public static boolean isSpringHook(Thread thread) {
        return SPRING_HOOK_NAMES.contains(thread.getName());
    }

    static void runCallback(Runnable task) {
        setInCallback(true);
        try {
            task.run();
        } finally {
            setInCallback(false);
        }
    }

    private static void setInCallback(boolean isInCallback) {
        if (Thread.currentThread() instanceof Own own) {
            own.isInCallback = isInCallback;
        }
    }

    private static boolean belongsToApplication(Thread thread) {
        var group = thread.getThreadGroup();
        return !isIdleOwn(thread) && !isLauncher(thread) && group != null && !JVM_GROUPS.contains(group.getName());
    }
}
