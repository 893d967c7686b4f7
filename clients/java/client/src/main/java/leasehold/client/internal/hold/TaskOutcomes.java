package leasehold.client.internal.hold;

import java.util.function.BiConsumer;

/** Lets the integration modules report how a task under a {@code HeldLock} has ended, which is no public API. */
public final class TaskOutcomes {
    private static volatile BiConsumer<AutoCloseable, Throwable> recorder;

    private TaskOutcomes() {}

    /** {@code HeldLock} calls this when it is initialized, and thus before any lock exists. */
    public static void setRecorder(BiConsumer<AutoCloseable, Throwable> heldLockRecorder) {
        recorder = heldLockRecorder;
    }

    /** Records the task's exception, or null if it has returned. Call this before closing the lock. */
    public static void record(AutoCloseable heldLock, Throwable error) {
        recorder.accept(heldLock, error);
    }
}
