package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/**
 * The state machine of one hold, from its first request until its release is confirmed.
 *
 * <p>It performs no I/O and has no threads or clocks. Its inputs are the time in nanoseconds and the responses; its
 * output is the next request to send. {@code tests/vectors/README.md} specifies the rules, and the test vectors that
 * every client runs.
 */
final class Hold {
    enum State {
        WAITING,
        HELD,
        LOST,
        REFUSED,
        FAILED,
        RELEASED
    }

    /**
     * The parameters of a hold.
     *
     * @param fields the fields that every request shares, including the id
     * @param shouldWait true to queue for the locks, false for a try-lock
     * @param deadline when to stop waiting, or {@link #NEVER}
     */
    record Spec(Map<String, Object> fields, long ttl, boolean shouldWait, long deadline) {}

    /**
     * A request to send now.
     *
     * @param waitTime how long the node may delay its response (long poll)
     * @param overdueAt when to try the next node if no response has arrived
     */
    record Request(
            int number, int node, String path, Map<String, Object> body, long sentAt, long waitTime, long overdueAt) {}

    /** A time in the far future that still leaves room to add a duration without overflow. */
    static final long NEVER = Long.MAX_VALUE / 2;

    static final String HOLD_PATH = "/v1/hold";
    static final String RELEASE_PATH = "/v1/release";

    static final String MIN_HOLD = "min_hold_ms";
    static final String LEVEL_TOO_LOW = "LEVEL_TOO_LOW";

    static final String UNEXPECTED_RESPONSE = "unexpected response: is this a Leasehold node?";
    /**
     * The time allowed for the first attempt, even if the wait timeout is shorter. Failing over from one unresponsive
     * node can take 2.5 s of it.
     */
    static final long FIRST_ATTEMPT_TIMEOUT = SECONDS.toNanos(3);

    /** Error statuses that every node would return, so a retry is pointless. Other errors are specific to one node. */
    static final Set<Integer> FINAL_STATUSES = Set.of(400, 401, 403, 405, 409, 413, 415, 429);

    private static final long POLL_INTERVAL_MAX = SECONDS.toNanos(10);
    static final long RESPONSE_TIMEOUT_MAX = MILLISECONDS.toNanos(2_500);
    private static final long RENEWAL_DELAY_MAX = SECONDS.toNanos(1);
    static final long UNREACHABLE_TIMEOUT = SECONDS.toNanos(10);
    private static final long TTL_MIN = MILLISECONDS.toNanos(100);
    private static final int IN_FLIGHT_MAX = 4;

    /** The kinds of failure, from least to most informative. */
    private enum FailureKind {
        CONNECTION,
        TIMEOUT,
        ERROR_RESPONSE
    }

    private final Spec spec;
    private final NodeRotation rotation;
    private final long responseTimeout;
    private final long createdAt;

    private State state = State.WAITING;
    private String reason = "";
    private Map<?, ?> lastResponse = Map.of();
    private Map<?, ?> grant = Map.of();
    private List<String> tokens = List.of();
    private long localDeadline = -NEVER;
    private int failedNode;
    private String failure = "";
    private FailureKind failureKind = FailureKind.CONNECTION;

    /** The requests whose responses are still accepted, by request number. */
    private final TreeMap<Integer, Request> inFlight = new TreeMap<>();
    /** The newest request, or null once it has completed or is overdue. */
    private Request current;
    /** The newest request if it succeeded, otherwise null. The next request is scheduled relative to it. */
    private Request lastCompleted;

    private long sendAt;
    private int requestCount;
    private int holdRequestCount;
    /** When a request was last retried because its connection was closed. */
    private long reconnectedAt = -NEVER;

    /** Whether a request was retried after a disconnect, and no node has responded since. */
    private boolean isReconnecting;
    /** When to stop retrying the release, because any grant for this id has expired by then. */
    private long releaseDeadline;
    /**
     * Whether the hold has ended, and only the release remains. If {@link #expireAt} is nonzero, the locks are left to
     * expire at that time instead of being released.
     */
    private boolean isReleasing;

    private long expireAt;
    private boolean isFinished;
    private boolean isReleaseConfirmed;
    private boolean mayStart = true;
    private boolean isAwaitingRelease;
    private boolean mayLongPoll = true;

    Hold(Spec spec, int nodeCount, long now) {
        this.spec = spec;
        rotation = new NodeRotation(nodeCount);
        responseTimeout = Math.min(spec.ttl() / 12, RESPONSE_TIMEOUT_MAX);
        sendAt = now;
        createdAt = now;
        releaseDeadline = now;
    }

    State state() {
        return state;
    }

    /** Returns the reason why the hold ended, or an empty string. */
    String reason() {
        return reason;
    }

    /** Returns the body of the last response that queued or ended this hold. */
    Map<?, ?> lastResponse() {
        return lastResponse;
    }

    /** Returns the fencing tokens in request order, or an empty list if the locks have not been granted. */
    List<String> tokens() {
        return tokens;
    }

    /** Returns the body of the last {@code held} response. */
    Map<?, ?> grant() {
        return grant;
    }

    long localDeadline() {
        return localDeadline;
    }

    /** Returns the node with the most informative failure since the last successful response. */
    int failedNode() {
        return failedNode;
    }

    /** Returns the error message for {@link #failedNode}, or an empty string. */
    String failure() {
        return failure;
    }

    /** Returns the index of the node for the next request. */
    int node() {
        return rotation.node();
    }

    /** Returns whether {@link #node} responded to the last request. */
    boolean isNodeResponsive() {
        return rotation.isResponsive();
    }

    boolean hasSent() {
        return requestCount > 0;
    }

    boolean hasRequestsInFlight() {
        return !inFlight.isEmpty();
    }

    /** Returns the request that {@link #nextRequest} is about to treat as overdue, or null. */
    Request overdueRequest(long now) {
        return current != null && now >= current.overdueAt() ? current : null;
    }

    /** Returns whether the hold has ended and has no more requests to send. */
    boolean isFinished() {
        return isFinished;
    }

    /** Returns whether this hold is known to have no grant or queue position in the cluster. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Returns whether a response to this request would still be accepted. */
    boolean isInFlight(Request request) {
        return inFlight.get(request.number()) == request;
    }

    /** Sets whether the first request may be sent. If too many holds start together, their requests time out. */
    void setMayStart(boolean mayStart) {
        this.mayStart = mayStart;
    }

    /**
     * Sets whether the first request must wait for an unconfirmed release. The wait counts toward
     * {@link #UNREACHABLE_TIMEOUT}.
     */
    void setAwaitingRelease(boolean isAwaitingRelease) {
        this.isAwaitingRelease = isAwaitingRelease;
    }

    /** Sets whether requests may be long polls. Over plain HTTP, each long poll occupies a connection. */
    void setMayLongPoll(boolean mayLongPoll) {
        this.mayLongPoll = mayLongPoll;
    }

    /** Returns the next request to send, or null if none is due. Call repeatedly until it returns null. */
    Request nextRequest(long now) {
        if (overdueRequest(now) != null) {
            recordFailure(current, "request timed out", FailureKind.TIMEOUT);
            failOver(current, now);
        }
        checkDeadlines(now);
        return isFinished || current != null || now < dueAt() ? null : send(now);
    }

    /** Returns when {@link #nextRequest} must be called again if no response arrives first. */
    long wakeAt() {
        long earliest = current != null ? current.overdueAt() : dueAt();
        return switch (state) {
            case HELD -> Math.min(earliest, localDeadline);
            case WAITING -> Math.min(earliest, Math.min(waitDeadline(), failingSince() + UNREACHABLE_TIMEOUT));
            default -> Math.min(earliest, releaseDeadline);
        };
    }

    /** Ends the hold, or abandons its release, if the relevant deadline has passed. */
    void checkDeadlines(long now) {
        switch (state) {
            case HELD -> {
                if (now >= localDeadline) {
                    end(State.LOST, "expired", now);
                }
            }
            case WAITING -> {
                // A request that is still in flight does not count as a failure.
                boolean isReachable = rotation.isResponsive() || failingSince() == NEVER;
                if (now >= waitDeadline() && isReachable) {
                    end(State.REFUSED, "timeout", now);
                } else if (now >= Math.min(waitDeadline(), failingSince() + UNREACHABLE_TIMEOUT)) {
                    end(State.FAILED, "unreachable", now);
                }
            }
            default -> {
                if (now >= releaseDeadline) {
                    finish(false);
                }
            }
        }
    }

    /**
     * Marks the locks as expired. The application has observed the expiry, so it is final even if a renewal has since
     * succeeded.
     */
    void expire(long now) {
        if (state == State.HELD) {
            end(State.LOST, "expired", now);
        }
    }

    /** Applies a {@code lost} response. */
    void lose(Map<?, ?> response, long now) {
        end(State.LOST, stringOr(response.get("reason"), "unknown"), response, false, now);
    }

    /** Releases the locks, or cancels the wait for them. */
    void release(long now) {
        checkDeadlines(now);
        if (state == State.WAITING || state == State.HELD) {
            end(State.RELEASED, "released", now);
        }
    }

    /** Ends the hold, but leaves the locks held in the cluster for {@code delay}, even if this process exits. */
    void releaseAfter(long delay, long now) {
        checkDeadlines(now);
        if (state == State.HELD) {
            expireAt = now + delay;
            end(State.RELEASED, "released", now);
        }
    }

    /**
     * Handles a response. {@code body} is the parsed JSON, or null. Returns false if a healthy node would not have sent
     * this response.
     */
    boolean onResponse(Request request, int status, Object body, long now) {
        if (!isInFlight(request)) {
            return true;
        }
        var response = body instanceof Map<?, ?> object ? object : Map.of();
        // LEVEL_TOO_LOW has a retryable status, but a minimum hold cannot succeed until an operator raises the level.
        boolean isFinal = status != 200
                && (FINAL_STATUSES.contains(status)
                        || spec.fields().containsKey(MIN_HOLD) && LEVEL_TOO_LOW.equals(response.get("reason")));
        String error;
        if (status == 200) {
            error = handleSuccess(request, response, now);
        } else if (isFinal
                && response.get("reason") instanceof String errorReason
                && request == current
                && state != State.HELD) {
            if (isReleasing) {
                finish(false);
            } else {
                end(State.FAILED, errorReason, response, holdRequestCount > 1, now);
            }
            return true;
        } else {
            error = response.get("message") instanceof String message
                    ? message
                    : status == 404
                            ? "unknown call: this is an older node, or not a Leasehold node"
                            : UNEXPECTED_RESPONSE;
        }
        if (!error.isEmpty()) {
            onFailure(request, error + " (HTTP " + status + ")", FailureKind.ERROR_RESPONSE, now);
        }
        return error.isEmpty() || isFinal && response.get("reason") instanceof String;
    }

    /** Handles a request that failed without a response. */
    void onFailure(Request request, String message, long now) {
        onFailure(request, message, FailureKind.CONNECTION, now);
    }

    /**
     * Handles the loss of a working connection. The request is retried on the same node without backoff, unless it was
     * itself such a retry.
     */
    void onDisconnect(Request request, String message, long now) {
        if (request != current || isReconnecting) {
            onFailure(request, message, now);
            return;
        }
        inFlight.remove(request.number());
        current = null;
        lastCompleted = null;
        rotation.recordDisconnect();
        isReconnecting = true;
        sendAt = Math.max(now, reconnectedAt + NodeRotation.BACKOFF_MIN);
        reconnectedAt = sendAt;
    }

    private void onFailure(Request request, String message, FailureKind kind, long now) {
        if (inFlight.remove(request.number(), request)) {
            recordFailure(request, message, kind);
            if (request == current) {
                failOver(request, now);
            }
        }
    }

    /**
     * Returns when to stop waiting. The timeout applies to queueing, so the first attempt may outlast it until a node
     * responds or all nodes have failed.
     */
    private long waitDeadline() {
        boolean isFirstAttempt = lastResponse.isEmpty() && (hasRequestsInFlight() || !rotation.hasEveryNodeFailed());
        return isFirstAttempt ? Math.max(spec.deadline(), createdAt + FIRST_ATTEMPT_TIMEOUT) : spec.deadline();
    }

    private long failingSince() {
        return isAwaitingRelease ? createdAt : rotation.failingSince();
    }

    /** Returns when the next request is due. */
    private long dueAt() {
        if (lastCompleted == null) {
            return mayStart && !isAwaitingRelease ? sendAt : NEVER;
        }
        if (!mayLongPoll) {
            return lastCompleted.sentAt() + pollInterval();
        }
        if (state == State.HELD) {
            return lastCompleted.sentAt() + Math.min(spec.ttl() / 12, RENEWAL_DELAY_MAX);
        }
        return lastCompleted.sentAt() + (lastCompleted.waitTime() > 0 ? NodeRotation.BACKOFF_MIN : 0);
    }

    private long pollInterval() {
        return Math.min(spec.ttl() / 6, POLL_INTERVAL_MAX);
    }

    private Request send(long now) {
        requestCount++;
        boolean isRelease = isReleasing && expireAt == 0;
        var body = new LinkedHashMap<String, Object>();
        long wait = 0;
        if (isRelease) {
            body.put("id", spec.fields().get("id"));
        } else {
            holdRequestCount++;
            body.putAll(spec.fields());
            body.put("ttl_ms", NANOSECONDS.toMillis(isReleasing ? Math.max(expireAt - now, TTL_MIN) : spec.ttl()));
            body.put("send", holdRequestCount);
            if (!tokens.isEmpty()) {
                body.put("token", tokens.get(0));
            }
            if (spec.shouldWait() || !tokens.isEmpty()) {
                wait = rotation.isResponsive() && mayLongPoll && !isReleasing ? pollInterval() : 0;
                body.put("wait_ms", NANOSECONDS.toMillis(wait));
            }
            if (!isReleasing) {
                releaseDeadline = now + spec.ttl();
            }
        }
        current = new Request(
                requestCount,
                rotation.node(),
                isRelease ? RELEASE_PATH : HOLD_PATH,
                body,
                now,
                wait,
                now + wait + responseTimeout);
        inFlight.put(requestCount, current);
        if (inFlight.size() > (mayLongPoll ? IN_FLIGHT_MAX : 1)) {
            inFlight.pollFirstEntry();
        }
        return current;
    }

    /** Applies a 200 response. Returns an error message if the response is unusable, otherwise an empty string. */
    private String handleSuccess(Request request, Map<?, ?> response, long now) {
        if (isReleasing) {
            return handleReleaseResponse(response);
        }
        switch (String.valueOf(response.get("state"))) {
            case "held":
                return handleGrant(request, response, now);
            case "waiting":
                if (state == State.WAITING) {
                    lastResponse = response;
                }
                recordResponse(request);
                return "";
            case "lost":
                lose(response, now);
                return "";
            case "refused":
                if (state != State.WAITING) {
                    return UNEXPECTED_RESPONSE;
                }
                end(State.REFUSED, stringOr(response.get("reason"), "held"), response, holdRequestCount > 1, now);
                return "";
            default:
                return UNEXPECTED_RESPONSE;
        }
    }

    private String handleGrant(Request request, Map<?, ?> response, long now) {
        var granted = parseTokens(response.get("locks"));
        if (!(response.get("ttl_ms") instanceof Number ttl) || ttl.longValue() <= 0 || granted.isEmpty()) {
            return UNEXPECTED_RESPONSE;
        }
        if (state == State.WAITING && spec.fields().containsKey(MIN_HOLD) && !response.containsKey(MIN_HOLD)) {
            end(State.FAILED, LEVEL_TOO_LOW, now);
            return "";
        }
        // Cap the lease at the requested TTL, because releaseDeadline relies on that bound.
        long leaseEnd = request.sentAt() + Math.min(MILLISECONDS.toNanos(ttl.longValue()), spec.ttl());
        if (state == State.WAITING && leaseEnd <= now) {
            return "the response arrived after the lease had expired";
        }
        if (state == State.HELD && !granted.equals(tokens)) { // Different tokens mean that the original grant was lost.
            end(State.LOST, "unknown", now);
            return "";
        }
        state = State.HELD;
        tokens = granted;
        grant = response;
        localDeadline = Math.max(localDeadline, leaseEnd);
        recordResponse(request);
        return "";
    }

    private String handleReleaseResponse(Map<?, ?> response) {
        if (expireAt == 0 && !(response.get("released") instanceof Boolean)) {
            return UNEXPECTED_RESPONSE;
        }
        if (expireAt != 0 && !Set.of("held", "lost").contains(stringOr(response.get("state"), ""))) {
            return UNEXPECTED_RESPONSE;
        }
        boolean wasLost =
                expireAt == 0 ? Boolean.FALSE.equals(response.get("released")) : "lost".equals(response.get("state"));
        if (state == State.RELEASED
                && !tokens.isEmpty()
                && wasLost
                && response.get("reason") instanceof String lossReason) {
            state = State.LOST;
            reason = lossReason;
            lastResponse = response;
        }
        finish(expireAt == 0);
        return "";
    }

    /** Records a successful response. Responses to earlier requests are ignored from now on. */
    private void recordResponse(Request request) {
        while (!inFlight.isEmpty() && inFlight.firstKey() <= request.number()) {
            inFlight.pollFirstEntry();
        }
        isReconnecting = false;
        rotation.recordResponse(request.node());
        failure = "";
        failureKind = FailureKind.CONNECTION;
        if (request == current) {
            current = null;
            lastCompleted = request;
        }
    }

    private void recordFailure(Request request, String message, FailureKind kind) {
        if (!isReleasing && kind.compareTo(failureKind) >= 0) {
            failedNode = request.node();
            failure = message;
            failureKind = kind;
        }
    }

    private void failOver(Request request, long now) {
        current = null;
        lastCompleted = null;
        sendAt = now + rotation.recordFailure(request.node(), now, responseTimeout);
    }

    private void end(State newState, String newReason, long now) {
        end(newState, newReason, lastResponse, true, now);
    }

    private void end(State newState, String newReason, Map<?, ?> response, boolean needsRelease, long now) {
        state = newState;
        reason = newReason;
        lastResponse = response;
        inFlight.clear();
        current = null;
        lastCompleted = null;
        isReleasing = true;
        isReconnecting = false;
        rotation.resetBackoff();
        sendAt = now;
        if (!needsRelease || holdRequestCount == 0) {
            finish(true);
        }
    }

    private void finish(boolean confirmed) {
        isFinished = true;
        isReleaseConfirmed |= confirmed;
        inFlight.clear();
        current = null;
    }

    /** Returns the tokens of a response in request order, or an empty list if any is missing or invalid. */
    private static List<String> parseTokens(Object locks) {
        if (!(locks instanceof List<?> list)) {
            return List.of();
        }
        var tokens = new ArrayList<String>(list.size());
        for (var lock : list) {
            if (!(lock instanceof Map<?, ?> fields && fields.get("token") instanceof String token && isToken(token))) {
                return List.of();
            }
            tokens.add(token);
        }
        return tokens;
    }

    private static boolean isToken(String text) {
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) < '0' || text.charAt(i) > '9') {
                return false;
            }
        }
        return !text.isEmpty() && text.length() <= 19;
    }

    private static String stringOr(Object value, String defaultValue) {
        return value instanceof String text ? text : defaultValue;
    }
}
