package leasehold.client;

import java.util.List;
import java.util.Map;

/**
 * An immutable snapshot of a hold's state, which any thread may read.
 *
 * @param localDeadline when the locks expire unless they are renewed
 * @param tokens the fencing tokens in request order, or empty if the locks have not been granted
 * @param grant the body of the last {@code held} response
 * @param lastResponse the body of the last response that queued or ended the hold
 * @param error the most informative failure since the last successful response, or empty
 */
record HoldStatus(
        Hold.State state,
        long localDeadline,
        List<String> tokens,
        Map<?, ?> grant,
        String reason,
        Map<?, ?> lastResponse,
        String error) {
    static final HoldStatus INITIAL =
            new HoldStatus(Hold.State.WAITING, -Hold.NEVER, List.of(), Map.of(), "", Map.of(), "");

    HoldStatus withState(Hold.State newState, String defaultReason) {
        return new HoldStatus(
                newState, localDeadline, tokens, grant, reason.isEmpty() ? defaultReason : reason, lastResponse, error);
    }
}
