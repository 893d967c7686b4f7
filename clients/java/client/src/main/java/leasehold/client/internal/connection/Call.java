package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;
import leasehold.client.internal.common.Json;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.RequestKind;
import leasehold.client.internal.selection.Response;

/**
 * A request to one address. Unless the call is cancelled, exactly one of its three handlers is invoked, and never from
 * within {@link Cluster#send}. Confined to the event loop.
 */
public abstract class Call {
    /** The WebSocket or plain HTTP exchange that carries a request. */
    interface Carrier {
        void cancel(Call call);
    }

    public static final String HOLD_PATH = "/v1/hold";
    public static final String LOSS_PATH = "/v1/await-loss";
    public static final String RELEASE_PATH = "/v1/release";

    public final String path;
    public final byte[] body;
    final RequestKind kind;
    final long sentAt;
    /** How long the node may delay its response. */
    final long waitTime;
    /** Whether no response is needed soon, so that the call starts no liveness checks. */
    final boolean isQuiet;
    /** Whether this is a read or a watch, rather than a call of a hold. */
    final boolean isRead;

    Address address;
    /** Null while the host name is being resolved. */
    Carrier carrier;
    /** Whether this read also fails with the WebSocket of its address. */
    boolean checksLiveness;
    /** The WebSocket whose liveness check covers this read, or null. */
    Connection guard;
    /** Identifies the request on a WebSocket. */
    long number;

    private volatile boolean isDone;

    protected Call(
            String path, Map<String, Object> body, RequestKind kind, long sentAt, long waitTime, boolean isQuiet) {
        this.path = path;
        this.body = Json.write(body).getBytes(UTF_8);
        this.kind = kind;
        this.sentAt = sentAt;
        this.waitTime = waitTime;
        this.isQuiet = isQuiet;
        isRead = !path.equals(HOLD_PATH) && !path.equals(LOSS_PATH) && !path.equals(RELEASE_PATH);
    }

    protected abstract void onResponse(Response response);

    protected abstract void onFailure(Failure failure);

    /** Reports that the request must be sent again, although its node may be healthy. */
    protected abstract void onInterrupted();

    public final Address address() {
        return address;
    }

    /** Safe to call from any thread. */
    public final boolean isDone() {
        return isDone;
    }

    /** Returns whether this is a loss poll, whose outcome does not show whether its node can serve locks. */
    public final boolean isLossPoll() {
        return path.equals(LOSS_PATH);
    }

    /** Returns whether both calls were sent on the same WebSocket, or as plain requests to the same address. */
    public final boolean sharesConnection(Call other) {
        boolean areBothPlain = !(carrier instanceof Connection || other.carrier instanceof Connection);
        return address == other.address && (areBothPlain || carrier == other.carrier);
    }

    public final boolean fitsWebSocket() {
        return !isRead && body.length <= Constants.BATCH_BYTES_MAX;
    }

    public final Failure timeoutFailure() {
        return address.failure("request timed out", Failure.Severity.NO_RESPONSE);
    }

    public final void complete(Response response) {
        if (finish()) {
            if (!isRead && !isLossPoll()) {
                address.host.cluster.onResponse(this, response);
            }
            onResponse(response.status() == 401 ? address.host.explainRejection(response) : response);
        }
    }

    public final void cancel() {
        if (finish() && carrier != null) {
            carrier.cancel(this);
        }
    }

    final boolean isLongPoll() {
        return waitTime > 0 || isLossPoll();
    }

    /** Returns the name of this call on a WebSocket. */
    final String name() {
        return path.substring(path.lastIndexOf('/') + 1);
    }

    final void fail(Failure failure) {
        if (!isDone) {
            cancel();
            onFailure(failure);
        }
    }

    final void interrupt() {
        if (finish()) {
            onInterrupted();
        }
    }

    /** Returns false if the call has already ended. */
    private boolean finish() {
        if (isDone) {
            return false;
        }
        isDone = true;
        if (guard != null) {
            guard.unguard(this);
        }
        return true;
    }
}
