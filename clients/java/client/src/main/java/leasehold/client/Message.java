package leasehold.client;

import java.net.ProtocolException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** A WebSocket message from a node. */
record Message(boolean isLeader, List<Response> responses) {
    record Response(long number, int status, Object body) {}

    static Message parse(String text) throws ProtocolException {
        if (!(Json.readOrNull(text) instanceof Map<?, ?> fields && fields.get("responses") instanceof List<?> items)) {
            throw new ProtocolException(Hold.UNEXPECTED_RESPONSE);
        }
        var responses = new ArrayList<Response>(items.size());
        for (var item : items) {
            if (!(item instanceof Map<?, ?> response
                    && response.get("n") instanceof Long number
                    && response.get("status") instanceof Long status)) {
                throw new ProtocolException(Hold.UNEXPECTED_RESPONSE);
            }
            responses.add(new Response(number, status.intValue(), response.get("body")));
        }
        return new Message(Boolean.TRUE.equals(fields.get("leader")), responses);
    }

    boolean hasStatus(int status) {
        for (var response : responses) {
            if (response.status() == status) {
                return true;
            }
        }
        return false;
    }
}
