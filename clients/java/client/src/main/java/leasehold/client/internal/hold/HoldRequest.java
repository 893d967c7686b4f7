package leasehold.client.internal.hold;

import java.util.Map;
import leasehold.client.internal.selection.RequestKind;

/**
 * A request that a {@link Hold} sends.
 *
 * @param waitTime how long the node may delay its response (long poll); 0 for a loss poll, which has no limit
 * @param overdueAt when to send it again if no response has arrived
 * @param isQuiet whether no response is needed soon, so that the request starts no liveness checks
 */
record HoldRequest(
        int number,
        String path,
        RequestKind kind,
        Map<String, Object> body,
        long sentAt,
        long waitTime,
        long overdueAt,
        boolean isQuiet) {
    /** Returns the TTL of a hold request. A release has none. */
    long ttlMillis() {
        return (Long) body.get("ttl_ms");
    }
}
