package leasehold.client;

import java.io.Serializable;
import java.time.Duration;
import java.util.List;
import java.util.OptionalInt;
import leasehold.client.internal.common.Fields;

/** A holder of a lock, as reported to other clients. */
public final class LockHolder implements Serializable {
    private static final long serialVersionUID = 1;

    private final String owner;
    private final String metadata;
    private final long token;
    private final leasehold.client.Fields fields;

    LockHolder(Fields fields) {
        this.fields = new leasehold.client.Fields(fields.map());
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
        return json().mode();
    }

    /** Returns the number of semaphore permits, or 0 in other modes. */
    public int permits() {
        return (int) json().number("permits");
    }

    /** See {@link HeldLock#slot()}. */
    public OptionalInt slot() {
        return json().slot();
    }

    /** See {@link HeldLock#slots()}. */
    public List<Integer> slots() {
        return json().slots();
    }

    /** Returns the {@linkplain LockRequest#value published value}. It is empty if there is none, or it is not UTF-8. */
    public String value() {
        return json().string("value");
    }

    /** Returns how long the lock had been held when it was read. */
    public Duration heldFor() {
        return json().millis("held_ms");
    }

    /** Returns the time from the read until the lock expires if it is not renewed. */
    public Duration remaining() {
        return json().millis("left_ms");
    }

    /** Returns the {@linkplain LockRequest#minHold minimum hold}, or zero. */
    public Duration minHold() {
        return json().millis("min_hold_ms");
    }

    private Fields json() {
        return new Fields(fields.map());
    }

    @Override
    public String toString() {
        return owner;
    }
}
