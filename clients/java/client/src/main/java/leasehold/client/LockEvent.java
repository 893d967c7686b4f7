package leasehold.client;

import leasehold.client.internal.common.Fields;

/** A change to a lock. Properties that do not apply to the event's type are empty or zero. */
public final class LockEvent {
    /** Later versions may add values. */
    public enum Type {
        /** A request joined the queue, or extended its wait. */
        QUEUED,
        GRANTED,
        RELEASED,
        EXPIRED,
        FORCE_RELEASED,
        /** A grant ended for another {@linkplain LockEvent#reason reason}. */
        LOST,
        /** A grant changed its mode. A {@link #GRANTED} event with the same token follows. */
        CONVERTED,
        /** A request left the queue without a grant. */
        WAIT_ENDED,
        VALUE_SET,
        /** Events were missed, because no reachable node still has them. Read the locks again. The watch continues. */
        GAP,
        /** A type that is newer than this client. */
        UNKNOWN
    }

    private final Fields fields;

    LockEvent(Fields fields) {
        this.fields = fields;
    }

    public Type type() {
        return fields.constant("type", Type.UNKNOWN);
    }

    /** Returns the name of the lock. */
    public String name() {
        return fields.string("name");
    }

    public String owner() {
        return fields.string("owner");
    }

    public long token() {
        return fields.token();
    }

    public LockMode mode() {
        return fields.mode();
    }

    /** Returns why a grant or wait ended, such as {@code lease_closed}. */
    public String reason() {
        return fields.string("reason");
    }

    /** Returns the operator's note for a force-release. */
    public String note() {
        return fields.string("note");
    }

    /** Returns the new value of a {@link Type#VALUE_SET} event. */
    public String value() {
        return fields.string("value");
    }

    /** Returns the event's position in the cluster's log. */
    public String revision() {
        return fields.revision();
    }

    /** Returns a message such as {@code GRANTED orders web@host-2:4711}. */
    @Override
    public String toString() {
        return (type() + " " + name() + " " + owner()).strip();
    }
}
