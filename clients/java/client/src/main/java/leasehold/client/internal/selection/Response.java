package leasehold.client.internal.selection;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Set;
import leasehold.client.internal.common.Fields;

/**
 * A response from a node or a proxy. The verdict, the delay and the description do not apply to a call's own result.
 *
 * @param retryAfter the {@code Retry-After} header, or an empty string
 */
public record Response(int status, Fields body, String retryAfter) {
    public enum Verdict {
        /** Any other node would respond in the same way. */
        FINAL,
        /** Another node may succeed. */
        FAILED,
        /** The address works, but receives too many requests. */
        SLOW_DOWN
    }

    /** Final despite its status 503, because only an operator can raise the level. */
    private static final String LEVEL_TOO_LOW = "LEVEL_TOO_LOW";

    private static final Set<Integer> FINAL_STATUSES = Set.of(400, 401, 403, 405, 409, 413, 415, 429);

    /** Returns whether this is the result of a hold or a release, rather than an error or another server's page. */
    public boolean isResult() {
        boolean hasResult = switch (body.string("state")) {
            case "held" -> !body.tokens().isEmpty();
            case "waiting", "lost", "refused" -> true;
            default -> body.map().get("released") instanceof Boolean;
        };
        return status == 200 && hasResult;
    }

    /** Returns the error's reason, which is empty unless the response is from a node. */
    public String reason() {
        return body.string("reason");
    }

    /** No error is final for a renewal: a lagging node may reject an access token that the others accept. */
    public Verdict verdict(RequestKind kind) {
        if (isOverloaded() || reason().isEmpty() && status == 429 && kind == RequestKind.NEW) {
            return Verdict.SLOW_DOWN;
        }
        boolean isFinal = !reason().isEmpty() && FINAL_STATUSES.contains(status) || reason().equals(LEVEL_TOO_LOW);
        return isFinal && kind != RequestKind.RENEWAL ? Verdict.FINAL : Verdict.FAILED;
    }

    /** Returns how long to postpone new acquires and reads. */
    public long delay(RequestKind kind) {
        long delay = retryAfter.strip().matches("\\d{1,9}") ? SECONDS.toNanos(Long.parseLong(retryAfter.strip())) : 0;
        if (isOverloaded()) {
            delay = MILLISECONDS.toNanos(body.number("retry_after_ms"));
        }
        return switch (verdict(kind)) {
            case FINAL -> 0;
            case FAILED -> Math.min(delay, Constants.SLOW_DOWN_MAX);
            case SLOW_DOWN -> delay > 0 ? Math.min(delay, Constants.SLOW_DOWN_MAX) : Constants.SLOW_DOWN_DEFAULT;
        };
    }

    public String describe() {
        if (!reason().isEmpty()) {
            return (body.string("message").isEmpty() ? reason() : body.string("message")) + " (HTTP " + status + ")";
        }
        var source = switch (status) {
            case 429 -> "a proxy, which limits the request rate";
            case 502, 503, 504 -> "a proxy, which has no healthy node at the moment";
            case 404 -> "a proxy or another server: it has no node at the moment, or the address is wrong";
            default -> "a proxy or another server, not from a Leasehold node";
        };
        return "HTTP " + status + " from " + source;
    }

    private boolean isOverloaded() {
        return reason().equals("RATE_LIMITED") || reason().equals("BUSY");
    }
}
