package leasehold.client;

import java.io.Serializable;
import java.time.Duration;
import java.util.OptionalInt;
import leasehold.client.internal.common.Fields;

/** A holder of a lock, as reported to other clients. */
public final class LockHolder implements Serializable {
    private static final long serialVersionUID = 1;

    private final String owner;
    private final String metadata;
    private final long token;
    private final Fields fields;

    LockHolder(Fields fields) {
        this.fields = fields;
        owner = fields.string("owner");
        metadata = fields.string("metadata");
        token = fields.token();
    }

    /** Returns the holder's name, which is {@code user@host:pid} by default. */
    public String owner() {
        return owner;
    }

    public String metadata() {
        return metadata;
    }

    /** Returns the holder's fencing token. */
    public long token() {
        return token;
    }

    public LockMode mode() {
        return fields.mode();
    }

    /** Returns the number of semaphore permits, or 0 in other modes. */
    public int permits() {
        return (int) fields.number("permits");
    }

    /** See {@link HeldLock#slot()}. */
    public OptionalInt slot() {
        return fields.slot();
    }

    /** Returns the {@linkplain LockRequest#value published value}. It is empty if there is none, or it is not UTF-8. */
    public String value() {
        return fields.string("value");
    }

    /** Returns how long the lock had been held when it was read. */
    public Duration heldFor() {
        return fields.millis("held_ms");
    }

    /** Returns the time from the read until the lock expires if it is not renewed. */
    public Duration remaining() {
        return fields.millis("left_ms");
    }

    /** Returns the {@linkplain LockRequest#minHold minimum hold}, or zero. */
    public Duration minHold() {
        return fields.millis("min_hold_ms");
    }

    @Override
    public String toString() {
        return owner;
    }
}
