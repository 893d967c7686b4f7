package leasehold.client.internal.hold;

import java.util.List;
import leasehold.client.internal.common.Fields;

/**
 * An immutable snapshot of a hold's state, which any thread may read.
 *
 * @param deadline when the locks expire unless they are renewed
 * @param tokens the fencing tokens in request order, or empty if the locks have not been granted
 * @param grant the body of the last {@code held} response
 * @param lastResponse the body of the last response that queued or ended the hold
 * @param error the most informative failure since the last successful response, or empty
 */
public record HoldStatus(
        Hold.State state,
        Deadline deadline,
        List<String> tokens,
        Fields grant,
        String reason,
        Fields lastResponse,
        String error) {
    static final String EXPIRED = "expired";
    /** The reason for an expiry that {@link HoldHandle#expireAfter} has caused. */
    public static final String TIME_LIMIT = "time_limit";

    public static final String MAX_HOLD = "max_hold";
    public static final String MAX_HOLD_MESSAGE = "its maximum hold has passed";

    static final HoldStatus INITIAL =
            new HoldStatus(Hold.State.WAITING, Deadline.NOT_GRANTED, List.of(), Fields.EMPTY, "", Fields.EMPTY, "");

    HoldStatus withState(Hold.State newState, String defaultReason) {
        var newReason = reason.isEmpty() ? defaultReason : reason;
        return new HoldStatus(newState, deadline, tokens, grant, newReason, lastResponse, error);
    }
}
