package leasehold.client;

import java.util.List;
import java.util.Map;

/**
 * The state of a hold, for all threads.
 *
 * @param localDeadline when the locks expire, if nothing renews them
 * @param tokens in the order of the request, empty until the locks are held
 * @param lastResponse what a node last returned
 * @param error what is wrong with the nodes, or empty
 */
record HoldStatus(
        Hold.State state,
        long localDeadline,
        List<String> tokens,
        String reason,
        Map<?, ?> lastResponse,
        String error) {
    static final HoldStatus INITIAL = new HoldStatus(Hold.State.WAITING, -Hold.NEVER, List.of(), "", Map.of(), "");

    HoldStatus withState(Hold.State newState, String defaultReason) {
        return new HoldStatus(
                newState, localDeadline, tokens, reason.isEmpty() ? defaultReason : reason, lastResponse, error);
    }
}
