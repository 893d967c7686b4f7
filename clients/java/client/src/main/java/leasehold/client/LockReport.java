package leasehold.client;

import java.time.Duration;
import java.util.List;
import java.util.Optional;

/** The end of an acquire or of a held lock, as passed to the {@linkplain Locks.Builder#onLock hook}. */
public final class LockReport {
    /** Later versions may add values. */
    public enum Outcome {
        /** The lock was granted. A second report follows, with {@link #RELEASED} or {@link #LOST}. */
        ACQUIRED,
        /** A try-lock was denied, the wait timed out, or it would have deadlocked. */
        BUSY,
        /** The wait was interrupted or cancelled, or the client was closed. */
        CANCELLED,
        /** The cluster was unavailable, or rejected the request. */
        FAILED,
        RELEASED,
        LOST
    }

    private final List<String> names;
    private final Outcome outcome;
    private final Duration waitTime;
    private final Duration holdTime;
    private final Loss loss;

    LockReport(List<String> names, Outcome outcome, Duration waitTime, Duration holdTime, Loss loss) {
        this.names = names;
        this.outcome = outcome;
        this.waitTime = waitTime;
        this.holdTime = holdTime;
        this.loss = loss;
    }

    /** Returns the name of the lock, or the first one if several were requested. */
    public String name() {
        return names.get(0);
    }

    public List<String> names() {
        return names;
    }

    public Outcome outcome() {
        return outcome;
    }

    /** Returns how long the acquire took. Both reports of a lock have the same value. */
    public Duration waitTime() {
        return waitTime;
    }

    /** Returns how long the lock was held, or zero in the report of an acquire. */
    public Duration holdTime() {
        return holdTime;
    }

    /** Returns the details if the outcome is {@link Outcome#LOST}. */
    public Optional<Loss> loss() {
        return Optional.ofNullable(loss);
    }

    @Override
    public String toString() {
        return outcome + " " + String.join(", ", names) + ": waited " + waitTime.toMillis() + " ms, held "
                + holdTime.toMillis() + " ms";
    }
}
