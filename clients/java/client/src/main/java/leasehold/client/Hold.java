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
    record Wish(Map<String, Object> fields, long ttl, boolean waits, long deadline) {}

    /**
     * A request to send now.
     *
     * @param delay how long the node may delay the answer
     * @param lateAt when another node is asked, too
     */
    record Request(int number, int node, String path, Map<String, Object> body, long sentAt, long delay, long lateAt) {}

    /** Far away, and yet a time can be added to it. */
    static final long NEVER = Long.MAX_VALUE / 2;

    static final String HOLD = "/v1/hold";
    static final String RELEASE = "/v1/release";

    static final String NO_NODE = "unexpected response: is this a Leasehold node?";
    /** How long the first attempt may take, however short the wait. One node may be silent for 2.5 s of it. */
    static final long FIRST_ATTEMPT_MAX = SECONDS.toNanos(3);

    /** These are the same on every node. Any other error is that of one node. */
    private static final Set<Integer> FINAL_STATUSES = Set.of(400, 401, 403, 405, 409, 413, 415, 429);

    private static final long POLL_MAX = SECONDS.toNanos(10);
    private static final long PATIENCE_MAX = MILLISECONDS.toNanos(2_500);
    private static final long RENEWAL_PAUSE_MAX = SECONDS.toNanos(1);
    private static final long UNREACHABLE = SECONDS.toNanos(10);
    private static final long TTL_MIN = MILLISECONDS.toNanos(100);
    private static final int OPEN_MAX = 4;

    /** How informative a failure is: no connection, no answer, or an error that a node returned. */
    private enum Weight {
        CUT,
        SILENT,
        REPORTED
    }

    private final Wish wish;
    private final Route route;
    private final long patience;
    private final long createdAt;

    private State state = State.WAITING;
    private String reason = "";
    private Map<?, ?> answer = Map.of();
    private List<String> tokens = List.of();
    private long until = -NEVER;
    private int failedNode;
    private String failure = "";
    private Weight failureWeight = Weight.CUT;

    /** The requests whose answers still count, by number. */
    private final TreeMap<Integer, Request> open = new TreeMap<>();
    /** The newest one, until it is answered or late. */
    private Request awaited;
    /** The last one, if it was answered. The next one follows from it. */
    private Request last;

    private long sendAt;
    private int requests;
    private int holdRequests;
    /** When a request was last repeated because its connection was closed, and whether a node has responded since. */
    private long reconnectedAt = -NEVER;

    private boolean isReconnecting;
    /** From then on the cluster holds nothing for this id, whatever it has granted. */
    private long endedAt;
    /** What is left to do: to take and keep the locks, to release them, or to let them expire after this time. */
    private boolean isEnding;

    private long expireAfter;
    private boolean isOver;
    private boolean isConfirmed;
    private boolean mayBegin = true;
    private boolean isAwaitingRelease;
    private boolean mayLinger = true;

    Hold(Wish wish, int nodes, long now) {
        this.wish = wish;
        route = new Route(nodes);
        patience = Math.min(wish.ttl() / 12, PATIENCE_MAX);
        sendAt = now;
        createdAt = now;
        endedAt = now;
    }

    State state() {
        return state;
    }

    /** Why it is no longer waiting or held. */
    String reason() {
        return reason;
    }

    /** What a node last returned about it. */
    Map<?, ?> answer() {
        return answer;
    }

    /** The fencing tokens in the order of the request. Empty until the locks are held. */
    List<String> tokens() {
        return tokens;
    }

    long until() {
        return until;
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
        return route.node();
    }

    /** Whether that node responded to the last request. */
    boolean isNodeProven() {
        return route.isProven();
    }

    boolean hasSent() {
        return requests > 0;
    }

    /** Whether the response to any request would still count. */
    boolean hasOpenRequests() {
        return !open.isEmpty();
    }

    /** Returns the request that {@link #next} is about to treat as late, or null. */
    Request overdue(long now) {
        return awaited != null && now >= awaited.lateAt() ? awaited : null;
    }

    /** Whether nothing is left to do. */
    boolean isOver() {
        return isOver;
    }

    /** Whether the cluster holds nothing for this id any more, as a node has confirmed. */
    boolean isConfirmed() {
        return isConfirmed;
    }

    /** Whether the answer to this request would still count. */
    boolean counts(Request request) {
        return open.get(request.number()) == request;
    }

    /** Whether the first request may be sent. Too many at once would be late. */
    void setMayBegin(boolean mayBegin) {
        this.mayBegin = mayBegin;
    }

    /** Whether the first request must follow an unconfirmed release. That time counts as time without a response. */
    void setAwaitingRelease(boolean isAwaitingRelease) {
        this.isAwaitingRelease = isAwaitingRelease;
    }

    /** Whether a node may delay an answer until there is news. That takes a connection. */
    void setMayLinger(boolean mayLinger) {
        this.mayLinger = mayLinger;
    }

    /** Returns what to send now, or null. Ask until there is nothing more. */
    Request next(long now) {
        if (overdue(now) != null) {
            note(awaited, "request timed out", Weight.SILENT);
            askAnother(awaited, now);
        }
        look(now);
        return isOver || awaited != null || now < dueAt() ? null : send(now);
    }

    /** When {@link #next} has something to do, if nothing comes back before. */
    long wakeAt() {
        long soonest = awaited != null ? awaited.lateAt() : dueAt();
        return switch (state) {
            case HELD -> Math.min(soonest, until);
            case WAITING -> Math.min(soonest, Math.min(deadline(), failingSince() + UNREACHABLE));
            default -> Math.min(soonest, endedAt);
        };
    }

    /** Ends what has run out of time. */
    void look(long now) {
        switch (state) {
            case HELD -> {
                if (now >= until) {
                    end(State.LOST, "expired", now);
                }
            }
            case WAITING -> {
                // An answer that is on its way is no failure.
                boolean isReachable = route.isProven() || failingSince() == NEVER;
                if (now >= deadline() && isReachable) {
                    end(State.REFUSED, "timeout", now);
                } else if (now >= Math.min(deadline(), failingSince() + UNREACHABLE)) {
                    end(State.FAILED, "unreachable", now);
                }
            }
            default -> {
                if (now >= endedAt) {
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
        look(now);
        if (state == State.WAITING || state == State.HELD) {
            end(State.RELEASED, "released", now);
        }
    }

    /** The user no longer needs the locks, but nobody else gets them for this long, even if this program ends. */
    void releaseAfter(long delay, long now) {
        look(now);
        if (state == State.HELD) {
            expireAfter = now + delay;
            end(State.RELEASED, "released", now);
        }
    }

    /** Handles a response, whose body is its JSON or null. Returns false if a working node would not have sent it. */
    boolean answered(Request request, int status, Object body, long now) {
        if (!counts(request)) {
            return true;
        }
        var said = body instanceof Map<?, ?> object ? object : Map.of();
        String problem;
        if (status == 200) {
            problem = take(request, said, now);
        } else if (FINAL_STATUSES.contains(status)
                && said.get("reason") instanceof String error
                && request == awaited
                && state != State.HELD) {
            if (isEnding) {
                finish(false);
            } else {
                end(State.FAILED, error, said, holdRequests > 1, now);
            }
            return true;
        } else {
            problem = said.get("message") instanceof String message
                    ? message
                    : status == 404 ? "unknown call: this is an older node, or not a Leasehold node" : NO_NODE;
        }
        if (!problem.isEmpty()) {
            failed(request, problem + " (HTTP " + status + ")", Weight.REPORTED, now);
        }
        return problem.isEmpty() || FINAL_STATUSES.contains(status) && said.get("reason") instanceof String;
    }

    /** A request got no answer, and will get none. */
    void failed(Request request, String why, long now) {
        failed(request, why, Weight.CUT, now);
    }

    /**
     * A connection that had worked was closed. The request is repeated on the same node without a back-off, unless that was just
     * tried in vain.
     */
    void disconnected(Request request, String why, long now) {
        if (request != awaited || isReconnecting) {
            failed(request, why, now);
            return;
        }
        open.remove(request.number());
        awaited = null;
        last = null;
        route.reconnect();
        isReconnecting = true;
        sendAt = Math.max(now, reconnectedAt + Route.PAUSE_MIN);
        reconnectedAt = sendAt;
    }

    private void failed(Request request, String why, Weight weight, long now) {
        if (open.remove(request.number(), request)) {
            note(request, why, weight);
            if (request == awaited) {
                askAnother(request, now);
            }
        }
    }

    /** The wait limit applies to queueing. The first attempt lasts until a node responds or all of them have failed. */
    private long deadline() {
        boolean isFirstAttempt = answer.isEmpty() && (hasOpenRequests() || !route.hasFailedEverywhere());
        return isFirstAttempt ? Math.max(wish.deadline(), createdAt + FIRST_ATTEMPT_MAX) : wish.deadline();
    }

    private long failingSince() {
        return isAwaitingRelease ? createdAt : route.failingSince();
    }

    /** When the next request is to be sent. */
    private long dueAt() {
        if (last == null) {
            return mayBegin && !isAwaitingRelease ? sendAt : NEVER;
        }
        if (!mayLinger) {
            return last.sentAt() + poll();
        }
        if (state == State.HELD) {
            return last.sentAt() + Math.min(wish.ttl() / 12, RENEWAL_PAUSE_MAX);
        }
        return last.sentAt() + (last.delay() > 0 ? Route.PAUSE_MIN : 0);
    }

    private long poll() {
        return Math.min(wish.ttl() / 6, POLL_MAX);
    }

    private Request send(long now) {
        requests++;
        boolean isRelease = isEnding && expireAfter == 0;
        var body = new LinkedHashMap<String, Object>();
        long wait = 0;
        if (isRelease) {
            body.put("id", wish.fields().get("id"));
        } else {
            holdRequests++;
            body.putAll(wish.fields());
            body.put("ttl_ms", NANOSECONDS.toMillis(isEnding ? Math.max(expireAfter - now, TTL_MIN) : wish.ttl()));
            body.put("send", holdRequests);
            if (!tokens.isEmpty()) {
                body.put("token", tokens.get(0));
            }
            if (wish.waits() || !tokens.isEmpty()) {
                wait = route.isProven() && mayLinger && !isEnding ? poll() : 0;
                body.put("wait_ms", NANOSECONDS.toMillis(wait));
            }
            if (!isEnding) {
                endedAt = now + wish.ttl();
            }
        }
        awaited =
                new Request(requests, route.node(), isRelease ? RELEASE : HOLD, body, now, wait, now + wait + patience);
        open.put(requests, awaited);
        if (open.size() > (mayLinger ? OPEN_MAX : 1)) {
            open.pollFirstEntry();
        }
        return awaited;
    }

    /** Does what an answer says. Returns what is wrong with it, or an empty text. */
    private String take(Request request, Map<?, ?> said, long now) {
        if (isEnding) {
            return takeEnd(said);
        }
        switch (String.valueOf(said.get("state"))) {
            case "held":
                return grant(request, said, now);
            case "waiting":
                if (state == State.WAITING) {
                    answer = said;
                }
                hear(request);
                return "";
            case "lost":
                end(State.LOST, text(said.get("reason"), "unknown"), said, false, now);
                return "";
            case "refused":
                if (state != State.WAITING) {
                    return NO_NODE;
                }
                end(State.REFUSED, text(said.get("reason"), "held"), said, holdRequests > 1, now);
                return "";
            default:
                return NO_NODE;
        }
    }

    private String grant(Request request, Map<?, ?> said, long now) {
        var granted = tokensOf(said.get("locks"));
        if (!(said.get("ttl_ms") instanceof Number ttl) || ttl.longValue() <= 0 || granted.isEmpty()) {
            return NO_NODE;
        }
        // Never longer than was asked for: the end of a release counts on that.
        long end = request.sentAt() + Math.min(MILLISECONDS.toNanos(ttl.longValue()), wish.ttl());
        if (state == State.WAITING && end <= now) {
            return "the response arrived after the lease had expired";
        }
        if (state == State.HELD && !granted.equals(tokens)) { // They were taken anew, so they are other locks.
            end(State.LOST, "unknown", now);
            return "";
        }
        state = State.HELD;
        tokens = granted;
        until = Math.max(until, end);
        hear(request);
        return "";
    }

    private String takeEnd(Map<?, ?> said) {
        if (expireAfter == 0 && !(said.get("released") instanceof Boolean)) {
            return NO_NODE;
        }
        if (expireAfter != 0 && !Set.of("held", "lost").contains(text(said.get("state"), ""))) {
            return NO_NODE;
        }
        boolean wasLost =
                expireAfter == 0 ? Boolean.FALSE.equals(said.get("released")) : "lost".equals(said.get("state"));
        if (state == State.RELEASED && !tokens.isEmpty() && wasLost && said.get("reason") instanceof String why) {
            state = State.LOST;
            reason = why;
            answer = said;
        }
        finish(expireAfter == 0);
        return "";
    }

    /** A node has answered. Answers to earlier requests are no news any more. */
    private void hear(Request request) {
        while (!open.isEmpty() && open.firstKey() <= request.number()) {
            open.pollFirstEntry();
        }
        isReconnecting = false;
        route.answered(request.node());
        failure = "";
        failureWeight = Weight.CUT;
        if (request == awaited) {
            awaited = null;
            last = request;
        }
    }

    private void note(Request request, String why, Weight weight) {
        if (!isEnding && weight.compareTo(failureWeight) >= 0) {
            failedNode = request.node();
            failure = why;
            failureWeight = weight;
        }
    }

    private void askAnother(Request request, long now) {
        awaited = null;
        last = null;
        sendAt = now + route.failed(request.node(), now, patience);
    }

    private void end(State as, String why, long now) {
        end(as, why, answer, true, now);
    }

    private void end(State as, String why, Map<?, ?> said, boolean isToldToCluster, long now) {
        state = as;
        reason = why;
        answer = said;
        open.clear();
        awaited = null;
        last = null;
        isEnding = true;
        isReconnecting = false;
        route.restart();
        sendAt = now;
        if (!isToldToCluster || holdRequests == 0) {
            finish(true);
        }
    }

    private void finish(boolean confirmed) {
        isOver = true;
        isConfirmed |= confirmed;
        open.clear();
        awaited = null;
    }

    /** Returns the tokens of an answer in the order of the request, or none if one is missing. */
    private static List<String> tokensOf(Object locks) {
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
        for (int at = 0; at < text.length(); at++) {
            if (text.charAt(at) < '0' || text.charAt(at) > '9') {
                return false;
            }
        }
        return !text.isEmpty() && text.length() <= 19;
    }

    private static String text(Object value, String otherwise) {
        return value instanceof String text ? text : otherwise;
    }
}
