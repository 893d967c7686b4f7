package leasehold.client.internal.hold;

import java.util.function.BiConsumer;
import java.util.function.Predicate;

/** Lets the integration modules report and read how a task under a {@code HeldLock} has ended, which is no public API. */
public final class TaskOutcomes {
    private static volatile BiConsumer<AutoCloseable, Throwable> recorder;
    private static volatile Predicate<AutoCloseable> interruptCheck;

    private TaskOutcomes() {}

    /** {@code HeldLock} calls this when it is initialized, and thus before any lock exists. */
    public static void setAccessors(
            BiConsumer<AutoCloseable, Throwable> heldLockRecorder, Predicate<AutoCloseable> heldLockInterruptCheck) {
        recorder = heldLockRecorder;
        interruptCheck = heldLockInterruptCheck;
    }

    /** Records the task's exception, or null if it has returned. Call this before closing the lock. */
    public static void record(AutoCloseable heldLock, Throwable error) {
        recorder.accept(heldLock, error);
    }

    /** Returns whether the current thread's task, whose outcome is unknown, counts as interrupted. */
    public static boolean countsAsInterrupted(AutoCloseable heldLock) {
        return interruptCheck.test(heldLock);
    }
}
