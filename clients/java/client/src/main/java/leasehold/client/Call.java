package leasehold.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;

/** One request to one node, on either transport. It ends with one notification, unless it is cancelled. Confined to the loop. */
abstract class Call {
    /** The transport that has the request. */
    interface Transport {
        void cancel(Call call);

        /** The response is overdue, but still counts. */
        void reportLate(Call call);

        /** The response was a server error, or not that of a node. */
        void reportInvalid();
    }

    final Node node;
    final String path;
    final byte[] body;
    final boolean isLongPoll;

    /** Null while the node's name is being resolved. */
    Transport transport;
    /** The carrier's count of received messages when it took the request. */
    long receivedCountAtSend;
    /** Identifies the request on a WebSocket. */
    long number;
    /** The IP address that it was first sent to. A later one has had too little time to be blamed for a late response. */
    Endpoint firstEndpoint;

    int connectFailures;
    private volatile boolean isDone;

    Call(Node node, String path, Map<String, Object> body, boolean isLongPoll) {
        this.node = node;
        this.path = path;
        this.body = Json.write(body).getBytes(UTF_8);
        this.isLongPoll = isLongPoll;
    }

    /** The body is the parsed JSON, or null if it was not JSON. */
    abstract void onResponse(int status, Object body);

    /** A failure is transient if a connection that had worked was closed: the node itself may be healthy. */
    abstract void onFailure(String message, boolean isTransient);

    /** Any thread may call it. */
    final boolean isDone() {
        return isDone;
    }

    final boolean fitsWebSocket() {
        return body.length <= WebSocket.BATCH_BYTES && (path.equals(Hold.HOLD_PATH) || path.equals(Hold.RELEASE_PATH));
    }

    final void complete(int status, Object response) {
        if (!isDone) {
            isDone = true;
            onResponse(status, status == 401 ? node.explainRejection(response) : response);
        }
    }

    final void fail(String message, boolean isTransient) {
        if (!isDone) {
            isDone = true;
            onFailure(message, isTransient);
        }
    }

    final void cancel() {
        if (!isDone) {
            isDone = true;
            if (transport != null) {
                transport.cancel(this);
            }
        }
    }

    final void reportLate() {
        if (transport == null) {
            node.cluster.reportFailure(node);
        } else {
            transport.reportLate(this);
        }
    }
}
