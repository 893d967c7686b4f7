package leasehold.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import leasehold.client.Hold.State;

/** What users get to read about a hold that has ended. */
final class Report {
    private static final Map<String, Loss.Reason> REASONS = Map.of(
            "expired", Loss.Reason.EXPIRED,
            "forced", Loss.Reason.FORCED,
            "cancelled", Loss.Reason.CANCELLED,
            "lease_closed", Loss.Reason.SESSION_CLOSED,
            "released", Loss.Reason.RELEASED);

    private Report() {}

    static Loss loss(List<String> names, Status status) {
        var reason = REASONS.getOrDefault(status.reason(), Loss.Reason.UNKNOWN);
        var note = text(status.answer().get("note"));
        var why = switch (reason) {
            case EXPIRED -> "it was not renewed in time" + inBrackets(status.problem());
            case FORCED -> "an operator force-released it" + inBrackets(note);
            case CANCELLED -> "its request was cancelled";
            case SESSION_CLOSED -> "its session was closed";
            case RELEASED -> "it was released: the lock or its client was closed, or the JVM is shutting down";
            case UNKNOWN -> "the cluster has no record of it";
        };
        var what = status.tokens().isEmpty() ? "lost the queue position for " : "lost the lock ";
        return new Loss(reason, note, what + String.join(", ", names) + ": " + why);
    }

    /** Returns why the locks are not held. */
    static LeaseholdException error(List<String> names, Status status) {
        var all = String.join(", ", names);
        if (status.state() == State.REFUSED) {
            return new LockNotAcquiredException(refusal(names, status.answer()));
        }
        if (status.state() == State.FAILED && !status.reason().equals("unreachable")) {
            var message = text(status.answer().get("message"));
            return new RequestRejectedException(
                    "cannot acquire " + all + ": " + (message.isEmpty() ? "" : message + " ") + "(" + status.reason()
                            + ")",
                    status.reason());
        }
        if (status.state() == State.FAILED) {
            return new ClusterUnavailableException("cannot acquire " + all + ": "
                    + (status.problem().isEmpty() ? "no node responded in time" : status.problem()));
        }
        return new LockLostException(loss(names, status));
    }

    /** Reads an answer that explains why a lock is not free. */
    static Refusal refusal(List<String> names, Map<?, ?> answer) {
        var name = text(answer.get("name"));
        if (name.isEmpty()) {
            name = String.join(", ", names);
        }
        var holders = objects(answer.get("holders")).stream()
                .map(holder -> new LockHolder(
                        text(holder.get("owner")), text(holder.get("metadata")), number(text(holder.get("token")))))
                .toList();
        long waiters = answer.get("waiters") instanceof Long count
                ? count
                : answer.get("ahead") instanceof Long ahead ? ahead : 0;
        var delay = Duration.ofMillis(answer.get("delay_left_ms") instanceof Long left ? left : 0);
        String message;
        if (!objects(answer.get("cycle")).isEmpty()) {
            message = "waiting for " + name + " would deadlock: "
                    + objects(answer.get("cycle")).stream()
                            .map(step -> step.get("owner") + actor(step) + " waits for " + step.get("waits_for"))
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

    static long number(String token) {
        return token.isEmpty() ? 0 : Long.parseUnsignedLong(token);
    }

    /** The cluster puts the client in front of an actor. */
    private static String actor(Map<?, ?> step) {
        var actor = text(step.get("actor"));
        return inBrackets(actor.substring(actor.lastIndexOf('/') + 1));
    }

    private static String inBrackets(String text) {
        return text.isEmpty() ? "" : " (" + text + ")";
    }

    private static String text(Object value) {
        return value instanceof String text ? text : "";
    }

    private static List<? extends Map<?, ?>> objects(Object value) {
        return value instanceof List<?> list
                ? list.stream()
                        .filter(Map.class::isInstance)
                        .map(item -> (Map<?, ?>) item)
                        .toList()
                : List.of();
    }
}
