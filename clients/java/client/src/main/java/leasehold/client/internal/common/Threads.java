package leasehold.client.internal.common;

import java.util.Arrays;
import java.util.List;
import java.util.Set;

/** Distinguishes the application's threads from those of the JVM and of this library. */
public final class Threads {
    private static final Set<String> JVM_GROUPS = Set.of("system", "InnocuousThreadGroup");
    // Neither the JDK nor Spring has an API that identifies these threads, so their names must do.
    private static final String CARRIER_GROUP = "CarrierThreads";
    private static final String LAUNCHER_NAME = "DestroyJavaVM";
    private static final Set<String> SPRING_HOOK_NAMES =
            Set.of("SpringApplicationShutdownHook", "SpringContextShutdownHook");
    /** A method of {@code AbstractApplicationContext}. Its API for this phase would make Spring a dependency. */
    private static final String SPRING_DESTROY_METHOD = "destroyBeans";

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
        var root = rootGroup();
        var threads = new Thread[root.activeCount() + 1];
        int count;
        while ((count = root.enumerate(threads)) == threads.length) {
            threads = new Thread[2 * count];
        }
        return Arrays.stream(threads, 0, count)
                .filter(Threads::belongsToApplication)
                .toList();
    }

    /**
     * Virtual threads cannot be listed, and a parked one needs no carrier thread. The JDK creates the group of its
     * carriers when the first virtual thread starts, and never removes it.
     */
    public static boolean mayHaveVirtualThreads() {
        var root = rootGroup();
        var groups = new ThreadGroup[root.activeGroupCount() + 1];
        int count = root.enumerate(groups, false);
        return count == groups.length
                || Arrays.stream(groups, 0, count).anyMatch(group -> CARRIER_GROUP.equals(group.getName()));
    }

    public static boolean isSpringHook(Thread thread) {
        return SPRING_HOOK_NAMES.contains(thread.getName());
    }

    /** Returns whether Spring's hook, on another thread, has stopped waiting for tasks and is destroying the beans. */
    public static boolean isSpringHookDestroyingBeans() {
        return ofApplication().stream()
                .filter(thread -> thread != Thread.currentThread() && isSpringHook(thread))
                .flatMap(hook -> Arrays.stream(hook.getStackTrace()))
                .anyMatch(frame -> frame.getMethodName().equals(SPRING_DESTROY_METHOD));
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

    private static ThreadGroup rootGroup() {
        var root = Thread.currentThread().getThreadGroup();
        while (root.getParent() != null) {
            root = root.getParent();
        }
        return root;
    }

    private static boolean belongsToApplication(Thread thread) {
        if (thread instanceof Own own) {
            return own.isInCallback;
        }
        // A thread that has ended since it was listed has no group. It counts, because it may have started another.
        var group = thread.getThreadGroup();
        boolean belongsToJvm = group != null && JVM_GROUPS.contains(group.getName()) && thread.isDaemon();
        // The launcher replaces the main thread when main returns, and only waits for the non-daemon threads.
        return !belongsToJvm && !thread.getName().equals(LAUNCHER_NAME);
    }
}
