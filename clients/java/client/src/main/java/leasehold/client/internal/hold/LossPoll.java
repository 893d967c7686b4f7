package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Map;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.selection.RequestKind;

/**
 * The request with which a {@link Hold} learns of a loss between two renewals.
 *
 * <p>Once a poll has ended, only a successful renewal opens another. The holders of a failed node therefore reconnect
 * in the order of their deadlines, and a node that rejects the call causes no busy loop.
 */
final class LossPoll {
    /** A lock that is held for less than this needs no loss poll. */
    private static final long DELAY = MILLISECONDS.toNanos(250);

    private HoldRequest request;
    private long dueAt = Clock.NEVER;

    /** Returns the open poll, or null. */
    HoldRequest request() {
        return request;
    }

    /** Returns when to open a poll. That is never while one is open. */
    long dueAt() {
        return dueAt;
    }

    void onGrant(long now) {
        dueAt = now + DELAY;
    }

    void onRenewal(long now) {
        if (request == null) {
            dueAt = Math.min(dueAt, now);
        }
    }

    HoldRequest open(int number, Object id, String token, long now) {
        var body = Map.of("id", id, "token", token);
        request = new HoldRequest(number, Call.LOSS_PATH, RequestKind.ONGOING, body, now, 0, Clock.NEVER, true);
        dueAt = Clock.NEVER;
        return request;
    }

    void end() {
        request = null;
        dueAt = Clock.NEVER;
    }

    /** Ends the poll if it is the given request, and returns whether it was. */
    boolean endIfSame(HoldRequest completed) {
        if (completed != request) {
            return false;
        }
        end();
        return true;
    }
}
