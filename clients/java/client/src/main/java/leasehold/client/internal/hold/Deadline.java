package leasehold.client.internal.hold;

import leasehold.client.internal.common.Clock;

/**
 * When held locks are lost: at the earliest of the lease's end, the maximum hold and the time limit.
 *
 * @param at the time on the client's {@link Clock}
 * @param reason the reason of that loss, a constant of {@link HoldStatus}
 */
record Deadline(long at, String reason) {
    /** The deadline of a limit that is not set. */
    static final Deadline NONE = new Deadline(Clock.NEVER, HoldStatus.EXPIRED);
    /** The deadline before the first grant. */
    static final Deadline NOT_GRANTED = new Deadline(-Clock.NEVER, HoldStatus.EXPIRED);

    static Deadline after(long delay, long now, String reason) {
        return new Deadline(Math.min(now + delay, Clock.NEVER), reason);
    }

    Deadline limitedBy(Deadline limit) {
        return limit.at <= at ? limit : this;
    }
}
