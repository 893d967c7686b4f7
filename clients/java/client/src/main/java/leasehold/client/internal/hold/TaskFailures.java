package leasehold.client.internal.hold;

import java.util.function.BiConsumer;

/** Lets the integration modules report that a task under a {@code HeldLock} has thrown, which is no public API. */
public final class TaskFailures {
    private static volatile BiConsumer<AutoCloseable, Throwable> recorder;

    private TaskFailures() {}

    /** {@code HeldLock} calls this when it is initialized, and thus before any lock exists. */
    public static void setRecorder(BiConsumer<AutoCloseable, Throwable> heldLockRecorder) {
        recorder = heldLockRecorder;
    }

    /** Records the exception for the release of a {@code HeldLock}. Call this before closing the lock. */
    public static void record(AutoCloseable heldLock, Throwable error) {
        recorder.accept(heldLock, error);
    }
}
