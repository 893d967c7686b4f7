package leasehold.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import leasehold.client.Hold.State;

/** Converts the status of an ended hold into public result objects and exceptions. */
final class Outcomes {
    private static final Map<String, Loss.Reason> REASONS = Map.of(
            "expired", Loss.Reason.EXPIRED,
            "forced", Loss.Reason.FORCED,
            "cancelled", Loss.Reason.CANCELLED,
            "lease_closed", Loss.Reason.SESSION_CLOSED,
            "released", Loss.Reason.RELEASED);

    private Outcomes() {}

    static Loss toLoss(List<String> names, HoldStatus status) {
        var reason = REASONS.getOrDefault(status.reason(), Loss.Reason.UNKNOWN);
        var note = stringOrEmpty(status.lastResponse().get("note"));
        var explanation = switch (reason) {
            case EXPIRED -> "it was not renewed in time" + inParentheses(status.error());
            case FORCED -> "an operator force-released it" + inParentheses(note);
            case CANCELLED -> "its request was cancelled";
            case SESSION_CLOSED -> "its session was closed";
            case RELEASED -> "it was released: the lock or its client was closed, or the JVM is shutting down";
            case UNKNOWN -> "the cluster has no record of it";
        };
        var prefix = status.tokens().isEmpty() ? "lost the queue position for " : "lost the lock ";
        return new Loss(reason, note, prefix + String.join(", ", names) + ": " + explanation);
    }

    /** Returns the exception that explains why the locks are not held. */
    static LeaseholdException toException(List<String> names, HoldStatus status) {
        var joinedNames = String.join(", ", names);
        if (status.state() == State.REFUSED) {
            return new LockNotAcquiredException(toRefusal(names, status.lastResponse()));
        }
        if (status.state() == State.FAILED && !status.reason().equals("unreachable")) {
            var message = stringOrEmpty(status.lastResponse().get("message"));
            return new RequestRejectedException(
                    "cannot acquire " + joinedNames + ": " + (message.isEmpty() ? "" : message + " ") + "("
                            + status.reason() + ")",
                    status.reason());
        }
        if (status.state() == State.FAILED) {
            return new ClusterUnavailableException("cannot acquire " + joinedNames + ": "
                    + (status.error().isEmpty() ? "no node responded in time" : status.error()));
        }
        return new LockLostException(toLoss(names, status));
    }

    /** Parses a response that explains why a lock is unavailable. */
    static Refusal toRefusal(List<String> names, Map<?, ?> response) {
        var name = stringOrEmpty(response.get("name"));
        if (name.isEmpty()) {
            name = String.join(", ", names);
        }
        var holders = objectList(response.get("holders")).stream()
                .map(holder -> new LockHolder(
                        stringOrEmpty(holder.get("owner")),
                        stringOrEmpty(holder.get("metadata")),
                        parseToken(stringOrEmpty(holder.get("token")))))
                .toList();
        long waiters = response.get("waiters") instanceof Long count
                ? count
                : response.get("ahead") instanceof Long ahead ? ahead : 0;
        var delay = Duration.ofMillis(response.get("delay_left_ms") instanceof Long left ? left : 0);
        String message;
        if (!objectList(response.get("cycle")).isEmpty()) {
            message = "waiting for " + name + " would deadlock: "
                    + objectList(response.get("cycle")).stream()
                            .map(step -> step.get("owner") + actorSuffix(step) + " waits for " + step.get("waits_for"))
                            .collect(Collectors.joining(", "));
        } else if (!holders.isEmpty()) {
            message = name + " is held by "
                    + holders.stream().map(LockHolder::owner).collect(Collectors.joining(", "));
        } else if (delay.isZero()) {
            message = name + " is not available";
        } else {
            message = name + " cannot be acquired for another " + delay.toSeconds() + " s (lock delay)";
        }
        return new Refusal(
                name, holders, (int) waiters, delay, message + (waiters > 0 ? ", " + waiters + " waiting" : ""));
    }

    static long parseToken(String token) {
        return token.isEmpty() ? 0 : Long.parseUnsignedLong(token);
    }

    /** Formats the actor of a step in a deadlock cycle, without the client id prefix that the cluster adds. */
    private static String actorSuffix(Map<?, ?> step) {
        var actor = stringOrEmpty(step.get("actor"));
        return inParentheses(actor.substring(actor.lastIndexOf('/') + 1));
    }

    private static String inParentheses(String text) {
        return text.isEmpty() ? "" : " (" + text + ")";
    }

    private static String stringOrEmpty(Object value) {
        return value instanceof String text ? text : "";
    }

    private static List<? extends Map<?, ?>> objectList(Object value) {
        return value instanceof List<?> list
                ? list.stream()
                        .filter(Map.class::isInstance)
                        .map(item -> (Map<?, ?>) item)
                        .toList()
                : List.of();
    }
}
