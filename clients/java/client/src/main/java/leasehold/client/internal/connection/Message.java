package leasehold.client.internal.connection;

import java.net.ProtocolException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.common.Json;
import leasehold.client.internal.selection.Response;

/** A WebSocket message from a node. */
record Message(boolean isLeader, List<Reply> replies) {
    record Reply(long number, Response response) {}

    static Message parse(String text) throws ProtocolException {
        if (!(Json.readOrNull(text) instanceof Map<?, ?> fields && fields.get("responses") instanceof List<?> items)) {
            throw new ProtocolException(Failure.MALFORMED);
        }
        var replies = new ArrayList<Reply>(items.size());
        for (var item : items) {
            if (!(item instanceof Map<?, ?> reply
                    && reply.get("n") instanceof Long number
                    && reply.get("status") instanceof Long status)) {
                throw new ProtocolException(Failure.MALFORMED);
            }
            replies.add(new Reply(number, new Response(status.intValue(), Fields.of(reply.get("body")), "")));
        }
        return new Message(Boolean.TRUE.equals(fields.get("leader")), replies);
    }

    boolean hasStatus(int status) {
        for (var reply : replies) {
            if (reply.response().status() == status) {
                return true;
            }
        }
        return false;
    }
}
