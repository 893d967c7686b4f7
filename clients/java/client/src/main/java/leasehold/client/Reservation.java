package leasehold.client;

import java.time.Duration;
import java.util.List;
import java.util.OptionalInt;
import leasehold.client.internal.common.Fields;

/** Keeps a lock unavailable from the end of a grant until its {@linkplain LockRequest#minHold minimum hold} ends. */
public final class Reservation {
    private final Fields fields;

    Reservation(Fields fields) {
        this.fields = fields;
    }

    public String owner() {
        return fields.string("owner");
    }

    /** Returns the fencing token of the grant that has ended. */
    public long token() {
        return fields.token();
    }

    public LockMode mode() {
        return fields.mode();
    }

    /** See {@link HeldLock#slot()}. */
    public OptionalInt slot() {
        return fields.slot();
    }

    /** See {@link HeldLock#slots()}. */
    public List<Integer> slots() {
        return fields.slots();
    }

    /** Returns the time from the read until the reservation ends. */
    public Duration remaining() {
        return fields.millis("left_ms");
    }

    @Override
    public String toString() {
        return owner() + " for another " + remaining().toMillis() + " ms";
    }
}
