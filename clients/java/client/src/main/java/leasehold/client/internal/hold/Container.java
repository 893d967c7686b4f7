package leasehold.client.internal.hold;

import java.util.function.BooleanSupplier;

/**
 * A part of the application that runs tasks, and ends them in a shutdown of its own. An integration module reports the
 * phases of that shutdown. It can happen during the JVM's exit, before it, or in a JVM that goes on.
 */
public final class Container {
    enum Phase {
        RUNNING,
        /** The container is closing, and lets its tasks finish undisturbed. */
        WAITING,
        /** The container is closing, and may interrupt the tasks that are left. */
        INTERRUPTING,
        CLOSED
    }

    private final Containers group;
    private final BooleanSupplier isActive;

    private volatile Phase reportedPhase = Phase.RUNNING;
    private volatile boolean isClosedByExit;

    Container(Containers group, BooleanSupplier isActive) {
        this.group = group;
        this.isActive = isActive;
    }

    /** Reports that the container has begun to close. */
    public void beginWaiting() {
        isClosedByExit = ShutdownHook.hasShutdownBegun();
        reportedPhase = Phase.WAITING;
    }

    /** Reports that the container no longer waits for its tasks. Call this before it can interrupt one. */
    public void beginInterrupting() {
        reportedPhase = Phase.INTERRUPTING; // Set first: see Containers.mark.
        group.recordInterruptPhase();
    }

    Phase phase() {
        return isActive.getAsBoolean() ? reportedPhase : Phase.CLOSED;
    }

    /**
     * Returns whether the JVM's exit is closing the container. An exit must not wait for a close that began earlier:
     * the closing thread may itself be blocked in {@code System.exit}.
     */
    boolean isClosingAtExit() {
        return isClosedByExit && phase() != Phase.CLOSED;
    }
}
