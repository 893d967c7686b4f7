package leasehold.client;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import leasehold.client.internal.common.Fields;

/** The state of a lock at the time of a read. */
public final class LockInfo {
    private final Fields fields;

    LockInfo(Fields fields) {
        this.fields = fields;
    }

    public String name() {
        return fields.string("name");
    }

    public boolean isHeld() {
        return !holders().isEmpty();
    }

    /** Returns whether the lock has no holder, waiter, reservation or lock delay. */
    public boolean isFree() {
        return !isHeld() && waiters() == 0 && reservations().isEmpty() && delay().isZero();
    }

    /** Returns the holders, at most the first 1,000. */
    public List<LockHolder> holders() {
        return fields.objects("holders").stream().map(LockHolder::new).toList();
    }

    /** Returns the number of queued requests. */
    public int waiters() {
        return (int) fields.number("waiter_count");
    }

    public List<Reservation> reservations() {
        return fields.objects("reservations").stream().map(Reservation::new).toList();
    }

    /** Returns the remaining {@linkplain LockRequest#lockDelay lock delay}. */
    public Duration delay() {
        return fields.millis("delay_left_ms");
    }

    Optional<LockHolder> leader() {
        return holders().stream()
                .filter(holder -> holder.mode() == LockMode.EXCLUSIVE)
                .findFirst();
    }

    Refusal toRefusal() {
        return Outcomes.toRefusal(List.of(name()), fields.toRefusedResponse());
    }

    /** Returns a message such as {@code orders is held by web@host-2:4711, 3 waiting}. */
    @Override
    public String toString() {
        return isFree() ? name() + " is free" : toRefusal().toString();
    }
}
