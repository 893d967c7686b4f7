package leasehold.client.internal.connection;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.RequestKind;
import leasehold.client.internal.selection.Response;

/**
 * One read or watch request. Each round tries all addresses in the pool's order. Its mutable state is confined to the
 * event loop.
 */
public final class Query {
    public enum Kind {
        GET("/v1/lock", "holders"),
        LIST("/v1/locks", "locks"),
        WATCH("/v1/watch", "events");

        private final String path;
        /** The array that every valid response contains. */
        private final String array;

        Kind(String path, String array) {
            this.path = path;
            this.array = array;
        }
    }

    /** The outcome of a query that no node has served. */
    public static final class ReadException extends Exception {
        private static final long serialVersionUID = 1;

        /** The reason for a rejection. Empty if the cluster was unavailable. */
        public final String reason;

        private ReadException(String reason, String message) {
            super(message, null, false, false);
            this.reason = reason;
        }
    }

    /** The result of a watch request whose events are no longer available. */
    public static final Fields GAP = new Fields(Map.of("type", "gap"));

    private static final long BACKOFF_MIN = MILLISECONDS.toNanos(50);
    private static final long BACKOFF_MAX = SECONDS.toNanos(1);

    /** Completes on the event loop, possibly with a {@link ReadException}. Cancelling it ends the query. */
    public final CompletableFuture<Fields> result = new CompletableFuture<>();

    private final Cluster cluster;
    private final Clock clock;
    private final Kind kind;
    private final Map<String, Object> body;
    private final long timeout;
    private final long waitTime;
    private final EventLoop.Timer timer;
    private long deadline;
    private int pauseCount;
    private long backoff = BACKOFF_MIN;
    /** When to stop waiting for failed nodes, after another one has reported that it lacks the events. */
    private long gapAt = Clock.NEVER;

    private Failure worstFailure = Failure.NONE;
    private Call call;

    // The state of this round. A node that is too old sets neither flag.
    private final Set<Address> tried = new HashSet<>();
    private boolean hasFailed;
    private boolean isRevisionGone;

    /** A {@code timeout} of {@link Clock#NEVER} retries through any outage. */
    public Query(Cluster cluster, Kind kind, Map<String, Object> body, long timeout) {
        this.cluster = cluster;
        this.kind = kind;
        this.body = body;
        this.timeout = timeout;
        waitTime = new Fields(body).millis("wait_ms").toNanos();
        clock = cluster.loop.clock;
        deadline = Math.min(clock.now() + timeout, Clock.NEVER);
        timer = cluster.loop.newTimer(this::step);
        result.whenComplete((response, error) -> cluster.loop.run(() -> {
            stop();
            cluster.readSlots.release(this);
        }));
    }

    /** Must be called on the event loop. */
    public void start() {
        startRound(0);
    }

    /** Returns the start of an error message, such as {@code cannot get "orders"}. */
    public String action() {
        return "cannot " + kind.name().toLowerCase(Locale.ROOT) + " \"" + body.getOrDefault("name", body.get("prefix"))
                + "\"";
    }

    /** Continues a round that was waiting for a slot. */
    void wake() {
        timer.setAt(0);
    }

    private void startRound(long earliest) {
        tried.clear();
        hasFailed = false;
        isRevisionGone = false;
        long startAt = Math.min(Math.max(earliest, cluster.notBefore()), deadline);
        if (startAt <= clock.now() || result.isDone()) {
            step();
        } else {
            timer.setAt(startAt);
        }
    }

    private void step() {
        if (result.isDone()) {
            return;
        }
        long now = clock.now();
        if (timeout == Constants.UNREACHABLE && tried.isEmpty() && worstFailure == Failure.NONE) {
            // The wait for a slot counts only since the last read that a node has served.
            deadline = Math.max(deadline, cluster.readServedAt + timeout);
        }
        if (now - Constants.PAUSE > deadline && pauseCount++ < Constants.PAUSES_MAX) {
            deadline = now + Math.min(timeout, Constants.TRY_LOCK); // It fell into a pause of this process.
        }
        if (now >= deadline) {
            // A read that has only waited for a slot reports what delayed the others.
            var failure = worstFailure == Failure.NONE ? cluster.readFailure : worstFailure;
            fail("", failure == Failure.NONE ? "no node responded in time" : failure.toString());
            return;
        }
        if (waitTime == 0 && !cluster.readSlots.acquire(this)) {
            timer.setAt(deadline);
            return;
        }
        if (call != null) {
            cluster.onOverdue(call);
            recordFailure(call.timeoutFailure());
            stop();
        }
        for (var address : cluster.pool.addresses()) {
            if (tried.add(address)) {
                call = new QueryCall(now);
                timer.setAt(Math.min(now + waitTime + Constants.READ_TIMEOUT, deadline));
                cluster.send(call, address);
                return;
            }
        }
        endRound(now);
    }

    private void endRound(long now) {
        if (isRunningWatch()) { // It has no deadline, so it must not keep a slot throughout an outage.
            cluster.readSlots.release(this);
        }
        if (isRevisionGone && (!hasFailed || now >= gapAt)) {
            result.complete(GAP);
        } else if (!hasFailed && !isRunningWatch()) {
            var advice = "; no reachable node supports " + kind.path + ": check the addresses, or upgrade the nodes";
            fail("UNKNOWN_CALL", worstFailure + (worstFailure.hasDoubledPrefix() ? "" : advice));
        } else {
            long delay = backoff;
            backoff = Math.min(2 * backoff, BACKOFF_MAX);
            startRound(now + delay);
        }
    }

    /** A running watch outlasts nodes that are at their limit, or older nodes during a rolling upgrade. */
    private boolean isRunningWatch() {
        return deadline == Clock.NEVER;
    }

    private void recordFailure(Failure failure) {
        hasFailed = true;
        worstFailure = worstFailure.merge(failure);
        cluster.readFailure = worstFailure;
    }

    private void fail(String reason, String message) {
        result.completeExceptionally(new ReadException(reason, message));
    }

    private void stop() {
        timer.cancel();
        if (call != null) {
            call.cancel();
            call = null;
        }
    }

    private final class QueryCall extends Call {
        QueryCall(long now) {
            super(Query.this.kind.path, Query.this.body, RequestKind.NEW, now, Query.this.waitTime, false);
            checksLiveness = waitTime > 0 || worstFailure.severity() == Failure.Severity.NO_RESPONSE;
        }

        @Override
        protected void onResponse(Response response) {
            stop();
            if (response.status() == 200 && response.body().map().get(Query.this.kind.array) instanceof List) {
                cluster.readServedAt = clock.now();
                cluster.readFailure = Failure.NONE;
                result.complete(response.body());
                return;
            }
            worstFailure = worstFailure.merge(address.badResponse(response, response.describe()));
            cluster.readFailure = worstFailure;
            // A node that lacks the call or the events has not failed, but another node may have them.
            switch (response.reason()) {
                case "REVISION_AHEAD" -> result.complete(GAP);
                case "REVISION_GONE" -> {
                    isRevisionGone = true;
                    gapAt = Math.min(gapAt, clock.now() + Constants.GAP_DELAY);
                    step();
                }
                case "UNKNOWN_CALL" -> step();
                default -> onError(response);
            }
        }

        @Override
        protected void onFailure(Failure failure) {
            recordFailure(failure);
            onInterrupted();
        }

        @Override
        protected void onInterrupted() {
            stop();
            step();
        }

        private void onError(Response response) {
            hasFailed = true;
            var verdict = cluster.onError(this, response);
            if (verdict == Response.Verdict.SLOW_DOWN) {
                endRound(clock.now());
            } else if (verdict == Response.Verdict.FAILED || isRunningWatch() && response.status() == 429) {
                step();
            } else {
                Query.this.fail(response.reason(), response.body().string("message"));
            }
        }
    }
}
