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
 * One hold, from its first request to the answer to its release.
 *
 * <p>It has no sockets, threads and clocks: it is given the time in nanoseconds and what came back, and returns what to send.
 * {@code tests/vectors/README.md} has the rules, and scripts that every client plays.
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
     * What is asked for.
     *
     * @param fields those that are the same in every request, with the id
     * @param waits whether it queues, or only tries
     * @param deadline when it stops waiting, or {@link #NEVER}
     */
    record Spec(Map<String, Object> fields, long ttl, boolean waits, long deadline) {}

    /**
     * A request to send now.
     *
     * @param waitTime how long the node may delay the answer
     * @param overdueAt when another node is asked, too
     */
    record Request(
            int number, int node, String path, Map<String, Object> body, long sentAt, long waitTime, long overdueAt) {}

    /** Far away, and yet a time can be added to it. */
    static final long NEVER = Long.MAX_VALUE / 2;

    static final String HOLD_PATH = "/v1/hold";
    static final String RELEASE_PATH = "/v1/release";

    static final String UNEXPECTED_RESPONSE = "unexpected response: is this a Leasehold node?";
    /** How long the first attempt may take, however short the wait. One node may be silent for 2.5 s of it. */
    static final long FIRST_ATTEMPT_TIMEOUT = SECONDS.toNanos(3);

    /** These are the same on every node. Any other error is that of one node. */
    private static final Set<Integer> FINAL_STATUSES = Set.of(400, 401, 403, 405, 409, 413, 415, 429);

    private static final long POLL_INTERVAL_MAX = SECONDS.toNanos(10);
    private static final long RESPONSE_TIMEOUT_MAX = MILLISECONDS.toNanos(2_500);
    private static final long RENEWAL_DELAY_MAX = SECONDS.toNanos(1);
    private static final long UNREACHABLE_TIMEOUT = SECONDS.toNanos(10);
    private static final long TTL_MIN = MILLISECONDS.toNanos(100);
    private static final int IN_FLIGHT_MAX = 4;

    /** How informative a failure is: no connection, no answer, or an error that a node returned. */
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
    private List<String> tokens = List.of();
    private long localDeadline = -NEVER;
    private int failedNode;
    private String failure = "";
    private FailureKind failureKind = FailureKind.CONNECTION;

    /** The requests whose answers still count, by number. */
    private final TreeMap<Integer, Request> inFlight = new TreeMap<>();
    /** The newest one, until it is answered or late. */
    private Request current;
    /** The last one, if it was answered. The next one follows from it. */
    private Request lastCompleted;

    private long sendAt;
    private int requestCount;
    private int holdRequestCount;
    /** When a request was last repeated because its connection was closed, and whether a node has responded since. */
    private long reconnectedAt = -NEVER;

    private boolean isReconnecting;
    /** From then on the cluster holds nothing for this id, whatever it has granted. */
    private long releaseDeadline;
    /** What is left to do: to take and keep the locks, to release them, or to let them expire after this time. */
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

    /** Why it is no longer waiting or held. */
    String reason() {
        return reason;
    }

    /** What a node last returned about it. */
    Map<?, ?> lastResponse() {
        return lastResponse;
    }

    /** The fencing tokens in the order of the request. Empty until the locks are held. */
    List<String> tokens() {
        return tokens;
    }

    long localDeadline() {
        return localDeadline;
    }

    /** The node with the most informative failure since a node last answered. */
    int failedNode() {
        return failedNode;
    }

    /** What was wrong with {@link #failedNode}, or empty. */
    String failure() {
        return failure;
    }

    /** The node for the next request. */
    int node() {
        return rotation.node();
    }

    /** Whether that node responded to the last request. */
    boolean isNodeResponsive() {
        return rotation.isResponsive();
    }

    boolean hasSent() {
        return requestCount > 0;
    }

    /** Whether the response to any request would still count. */
    boolean hasRequestsInFlight() {
        return !inFlight.isEmpty();
    }

    /** Returns the request that {@link #nextRequest} is about to treat as late, or null. */
    Request overdueRequest(long now) {
        return current != null && now >= current.overdueAt() ? current : null;
    }

    /** Whether nothing is left to do. */
    boolean isFinished() {
        return isFinished;
    }

    /** Whether the cluster holds nothing for this id any more, as a node has confirmed. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Whether the answer to this request would still count. */
    boolean isInFlight(Request request) {
        return inFlight.get(request.number()) == request;
    }

    /** Whether the first request may be sent. Too many at once would be late. */
    void setMayStart(boolean mayStart) {
        this.mayStart = mayStart;
    }

    /** Whether the first request must follow an unconfirmed release. That time counts as time without a response. */
    void setAwaitingRelease(boolean isAwaitingRelease) {
        this.isAwaitingRelease = isAwaitingRelease;
    }

    /** Whether a node may delay an answer until there is news. That takes a connection. */
    void setMayLongPoll(boolean mayLongPoll) {
        this.mayLongPoll = mayLongPoll;
    }

    /** Returns what to send now, or null. Ask until there is nothing more. */
    Request nextRequest(long now) {
        if (overdueRequest(now) != null) {
            recordFailure(current, "request timed out", FailureKind.TIMEOUT);
            failOver(current, now);
        }
        checkDeadlines(now);
        return isFinished || current != null || now < dueAt() ? null : send(now);
    }

    /** When {@link #nextRequest} has something to do, if nothing comes back before. */
    long wakeAt() {
        long earliest = current != null ? current.overdueAt() : dueAt();
        return switch (state) {
            case HELD -> Math.min(earliest, localDeadline);
            case WAITING -> Math.min(earliest, Math.min(waitDeadline(), failingSince() + UNREACHABLE_TIMEOUT));
            default -> Math.min(earliest, releaseDeadline);
        };
    }

    /** Ends what has run out of time. */
    void checkDeadlines(long now) {
        switch (state) {
            case HELD -> {
                if (now >= localDeadline) {
                    end(State.LOST, "expired", now);
                }
            }
            case WAITING -> {
                // An answer that is on its way is no failure.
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

    /** The user has seen the locks expire. That is final, whatever answers have come since. */
    void expire(long now) {
        if (state == State.HELD) {
            end(State.LOST, "expired", now);
        }
    }

    /** The user releases the locks, or no longer waits for them. */
    void release(long now) {
        checkDeadlines(now);
        if (state == State.WAITING || state == State.HELD) {
            end(State.RELEASED, "released", now);
        }
    }

    /** The user no longer needs the locks, but nobody else gets them for this long, even if this program ends. */
    void releaseAfter(long delay, long now) {
        checkDeadlines(now);
        if (state == State.HELD) {
            expireAt = now + delay;
            end(State.RELEASED, "released", now);
        }
    }

    /** Handles a response, whose body is its JSON or null. Returns false if a working node would not have sent it. */
    boolean onResponse(Request request, int status, Object body, long now) {
        if (!isInFlight(request)) {
            return true;
        }
        var response = body instanceof Map<?, ?> object ? object : Map.of();
        String error;
        if (status == 200) {
            error = handleSuccess(request, response, now);
        } else if (FINAL_STATUSES.contains(status)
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
        return error.isEmpty() || FINAL_STATUSES.contains(status) && response.get("reason") instanceof String;
    }

    /** A request got no answer, and will get none. */
    void onFailure(Request request, String message, long now) {
        onFailure(request, message, FailureKind.CONNECTION, now);
    }

    /**
     * A connection that had worked was closed. The request is repeated on the same node without a back-off, unless that was just
     * tried in vain.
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

    /** The wait limit applies to queueing. The first attempt lasts until a node responds or all of them have failed. */
    private long waitDeadline() {
        boolean isFirstAttempt = lastResponse.isEmpty() && (hasRequestsInFlight() || !rotation.hasEveryNodeFailed());
        return isFirstAttempt ? Math.max(spec.deadline(), createdAt + FIRST_ATTEMPT_TIMEOUT) : spec.deadline();
    }

    private long failingSince() {
        return isAwaitingRelease ? createdAt : rotation.failingSince();
    }

    /** When the next request is to be sent. */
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
            if (spec.waits() || !tokens.isEmpty()) {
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

    /** Does what an answer says. Returns what is wrong with it, or an empty text. */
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
                end(State.LOST, stringOr(response.get("reason"), "unknown"), response, false, now);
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
        // Never longer than was asked for: the end of a release counts on that.
        long leaseEnd = request.sentAt() + Math.min(MILLISECONDS.toNanos(ttl.longValue()), spec.ttl());
        if (state == State.WAITING && leaseEnd <= now) {
            return "the response arrived after the lease had expired";
        }
        if (state == State.HELD && !granted.equals(tokens)) { // They were taken anew, so they are other locks.
            end(State.LOST, "unknown", now);
            return "";
        }
        state = State.HELD;
        tokens = granted;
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

    /** A node has answered. Answers to earlier requests are no news any more. */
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

    /** Returns the tokens of an answer in the order of the request, or none if one is missing. */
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
