package leasehold.client;

import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.connection.Query;
import leasehold.client.internal.hold.Hold.State;
import leasehold.client.internal.hold.HoldStatus;
import leasehold.client.internal.hold.Reporter;
import leasehold.client.internal.hold.SelfWaitWarning;

/** Converts the status of an ended hold into public result objects and exceptions. */
final class Outcomes {
    private static final Map<String, Loss.Reason> REASONS = Map.of(
            "expired",
            Loss.Reason.EXPIRED,
            HoldStatus.TIME_LIMIT,
            Loss.Reason.EXPIRED,
            HoldStatus.MAX_HOLD,
            Loss.Reason.MAX_HOLD,
            "forced",
            Loss.Reason.FORCED,
            "cancelled",
            Loss.Reason.CANCELLED,
            "lease_closed",
            Loss.Reason.SESSION_CLOSED,
            "released",
            Loss.Reason.RELEASED);

    /** It is conditional, because a node rejects an unknown field with the same reason as an invalid one. */
    private static final String PRIORITY_HINT =
            "if \"priority\" is not a known field, upgrade the nodes: version 0.7.0 has no priorities";

    private Outcomes() {}

    static Loss toLoss(List<String> names, HoldStatus status) {
        var reason = REASONS.getOrDefault(status.reason(), Loss.Reason.UNKNOWN);
        var note = status.lastResponse().string("note");
        var explanation = switch (reason) {
            case EXPIRED ->
                status.reason().equals(HoldStatus.TIME_LIMIT)
                        ? "it was held past its time limit"
                        : "it was not renewed in time" + inParentheses(status.error());
            case MAX_HOLD -> HoldStatus.MAX_HOLD_MESSAGE;
            case FORCED -> "an operator force-released it" + inParentheses(note);
            case CANCELLED -> "its request was cancelled";
            case SESSION_CLOSED -> "its session was closed";
            case RELEASED -> "it was released, its client was closed, or the application is shutting down";
            case UNKNOWN -> "the cluster has no record of it";
        };
        var prefix = status.tokens().isEmpty() ? "lost the queue position for " : "lost the lock ";
        return new Loss(reason, note, prefix + String.join(", ", names) + ": " + explanation);
    }

    /** Returns the exception that explains why the locks are not held. */
    static LeaseholdException toException(List<String> names, HoldStatus status, boolean hasPriority) {
        var joinedNames = String.join(", ", names);
        if (status.state() == State.REFUSED) {
            return new LockNotAcquiredException(toRefusal(names, status.lastResponse()));
        }
        if (status.state() == State.FAILED && !status.reason().equals("unreachable")) {
            var hint = hasPriority && status.reason().equals("INVALID_FIELD") ? "; " + PRIORITY_HINT : "";
            return toRejection(
                    "cannot acquire " + joinedNames,
                    status.reason(),
                    status.lastResponse().string("message") + hint);
        }
        if (status.state() == State.FAILED) {
            return new ClusterUnavailableException("cannot acquire " + joinedNames + ": "
                    + (status.error().isEmpty() ? "no node responded in time" : status.error()));
        }
        return new LockLostException(toLoss(names, status));
    }

    /** Returns the exception for a query that has failed with {@code cause}. */
    static LeaseholdException toException(Query query, Throwable cause) {
        var reason = ((Query.ReadException) cause).reason;
        return reason.isEmpty()
                ? new ClusterUnavailableException(query.action() + ": " + cause.getMessage())
                : toRejection(query.action(), reason, cause.getMessage());
    }

    static LockReport toReport(Reporter.Report report) {
        var loss = report.loss() == null ? null : toLoss(report.names(), report.loss());
        return new LockReport(report.names(), report.outcome(), report.waitTime(), report.holdTime(), loss);
    }

    /** Returns the exception for an error response. */
    private static RequestRejectedException toRejection(String action, String reason, String message) {
        return new RequestRejectedException(
                action + ": " + (message.isEmpty() ? "" : message + " ") + "(" + reason + ")", reason);
    }

    /** Parses a response that explains why a lock is unavailable. */
    static Refusal toRefusal(List<String> names, Fields fields) {
        var name = fields.string("name").isEmpty() ? String.join(", ", names) : fields.string("name");
        var holders = fields.objects("holders").stream().map(LockHolder::new).toList();
        long waiters = fields.map().get("waiters") instanceof Long count ? count : fields.number("ahead");
        var delay = fields.millis("delay_left_ms");
        long minHoldLeftMs = fields.number("min_hold_left_ms");
        var cycle = fields.objects("cycle");
        String message;
        if (!cycle.isEmpty()) {
            message = "waiting for " + name + " would deadlock: "
                    + cycle.stream()
                            .map(step ->
                                    step.string("owner") + actorSuffix(step) + " waits for " + step.string("waits_for"))
                            .collect(Collectors.joining(", "))
                    + (cycle.size() == 1 ? "; " + SelfWaitWarning.ADVICE : "");
        } else if (!holders.isEmpty()) {
            message = name + " is held by "
                    + holders.stream().map(LockHolder::owner).collect(Collectors.joining(", "));
        } else if (minHoldLeftMs > 0) {
            message = name + " is reserved for another " + Math.ceilDiv(minHoldLeftMs, 1000) + " s (minimum hold)";
        } else if (delay.isZero()) {
            message = name + " is not available";
        } else {
            message = name + " cannot be acquired for another " + delay.toSeconds() + " s (lock delay)";
        }
        return new Refusal(
                name,
                holders,
                (int) waiters,
                delay,
                minHoldLeftMs,
                message + (waiters > 0 ? ", " + waiters + " waiting" : ""));
    }

    /** Formats the actor of a step in a deadlock cycle, without the client id prefix that the cluster adds. */
    private static String actorSuffix(Fields step) {
        var actor = step.string("actor");
        return inParentheses(actor.substring(actor.lastIndexOf('/') + 1));
    }

    private static String inParentheses(String text) {
        return text.isEmpty() ? "" : " (" + text + ")";
    }
}
