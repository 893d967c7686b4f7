package leasehold.client;

import java.io.Serializable;

/** Describes how a lock was lost. */
public final class Loss implements Serializable {
    private static final long serialVersionUID = 1;

    /** The reason for a loss. Later versions may add values. */
    public enum Reason {
        /** The lock was not renewed in time: no node was reachable, or the process or machine was suspended. */
        EXPIRED,
        /** An operator force-released the lock. */
        FORCED,
        /** The lock request was cancelled. */
        CANCELLED,
        /** An operator closed the lock's session. */
        SESSION_CLOSED,
        /** The lock or its client was closed, or the application is shutting down. */
        RELEASED,
        /** The cluster no longer has a record of the lock. */
        UNKNOWN,
        /** The {@linkplain LockRequest#maxHold maximum hold} has passed. */
        MAX_HOLD
    }

    private final Reason reason;
    private final String note;
    private final String message;

    Loss(Reason reason, String note, String message) {
        this.reason = reason;
        this.note = note;
        this.message = message;
    }

    public Reason reason() {
        return reason;
    }

    /** Returns the operator's note for a force-release, or an empty string. */
    public String note() {
        return note;
    }

    /** Returns a message with the lock names and the reason. */
    @Override
    public String toString() {
        return message;
    }
}
