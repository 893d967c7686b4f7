package leasehold.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;

/**
 * A request to one node, over either transport. Unless the call is cancelled, exactly one of {@link #onResponse} and
 * {@link #onFailure} is invoked. Confined to the event loop.
 */
abstract class Call {
    /** The WebSocket or plain HTTP exchange that carries a request. */
    interface Transport {
        void cancel(Call call);

        /** Reports that the response is overdue. The request stays in flight. */
        void reportLate(Call call);

        /** Reports that the response was a server error, or did not come from a Leasehold node. */
        void reportInvalid();
    }

    final Node node;
    final String path;
    final byte[] body;
    final boolean isLongPoll;

    /** Null while the node's host name is being resolved. */
    Transport transport;
    /** The number of messages that the transport had received when the request was submitted. */
    long receivedCountAtSend;
    /** Identifies the request on a WebSocket. */
    long number;
    /**
     * The endpoint that the request was first sent to. Only this endpoint is demoted for a late response, because later
     * ones have had less time to respond.
     */
    Endpoint firstEndpoint;

    int connectFailures;
    private volatile boolean isDone;

    Call(Node node, String path, Map<String, Object> body, boolean isLongPoll) {
        this.node = node;
        this.path = path;
        this.body = Json.write(body).getBytes(UTF_8);
        this.isLongPoll = isLongPoll;
    }

    /** Handles the response. {@code body} is the parsed JSON, or null if the body was not JSON. */
    abstract void onResponse(int status, Object body);

    /**
     * Handles a failure. {@code isTransient} means that a working connection was closed, so the node may be healthy.
     */
    abstract void onFailure(String message, boolean isTransient);

    /** Safe to call from any thread. */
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
