package leasehold.client;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** One read or watch request, retried across the nodes. Its mutable state is confined to the event loop. */
final class Query {
    enum Kind {
        GET("/v1/lock", "holders"),
        LIST("/v1/locks", "locks"),
        WATCH("/v1/watch", "events");

        final String path;
        /** The array that every valid response contains. */
        private final String array;

        Kind(String path, String array) {
            this.path = path;
            this.array = array;
        }
    }

    /** The result of a watch request whose events are no longer available. */
    static final Fields GAP = new Fields(Map.of("type", "gap"));

    /** How long the other nodes get to recover after one has responded that it cannot serve the request. */
    private static final long RECOVERY_TIMEOUT = SECONDS.toNanos(5);

    private static final long BACKOFF_MAX = SECONDS.toNanos(1);

    /** Completes on the event loop. */
    final CompletableFuture<Fields> result = new CompletableFuture<>();

    private final Engine engine;
    private final Kind kind;
    private final Map<String, Object> body;
    private final long deadline;
    private final int nodeOffset;
    private final NodeRotation rotation;
    private final EventLoop.Timer timer;
    /** The nodes that lack the requested events, or are too old to support the call. */
    private final Set<Node> unableNodes = new HashSet<>();

    private long recoveryDeadline = Hold.NEVER;
    private boolean isRevisionGone;
    private String failure = "no node responded in time";
    private Call call;

    /** Starts the query. A {@code timeout} of {@link Hold#NEVER} retries through any outage. */
    Query(Engine engine, Kind kind, Map<String, Object> body, long timeout) {
        this.engine = engine;
        this.kind = kind;
        this.body = body;
        deadline = Math.min(engine.clock.now() + timeout, Hold.NEVER);
        nodeOffset = engine.cluster.preferredIndex();
        rotation = new NodeRotation(engine.cluster.nodes.size());
        timer = engine.loop.newTimer(this::step);
        result.whenComplete((response, error) -> engine.loop.run(this::stop));
        engine.add(this, this::step);
    }

    void cancel() {
        result.cancel(false);
    }

    /** Blocks until the query has ended, and returns the response. */
    Fields join() {
        try {
            return result.join();
        } catch (CancellationException closed) {
            throw new IllegalStateException(action() + ": this client is closed");
        } catch (CompletionException failed) {
            throw (LeaseholdException) failed.getCause().fillInStackTrace();
        }
    }

    private void step() {
        if (result.isDone()) {
            return;
        }
        long now = engine.clock.now();
        if (now >= deadline) {
            result.completeExceptionally(new ClusterUnavailableException(action() + ": " + failure));
        } else if (call != null) {
            call.reportLate();
            failOver("request timed out");
        } else {
            var nodes = engine.cluster.nodes;
            long wait = new Fields(body).millis("wait_ms").toNanos();
            call = new QueryCall(nodes.get((nodeOffset + rotation.node()) % nodes.size()));
            timer.setAt(Math.min(now + wait + Hold.RESPONSE_TIMEOUT_MAX, deadline));
            engine.send(call);
        }
    }

    private void stop() {
        timer.cancel();
        if (call != null) {
            call.cancel();
            call = null;
        }
    }

    private void failOver(String message) {
        failure = call.node + ": " + message;
        stop();
        long now = engine.clock.now();
        long backoff = rotation.recordFailure(rotation.node(), now, BACKOFF_MAX);
        boolean isExhausted = unableNodes.size() == engine.cluster.nodes.size()
                || now >= recoveryDeadline && rotation.hasEveryNodeFailed();
        if (!isExhausted) {
            timer.setAt(Math.min(now + backoff, deadline));
        } else if (isRevisionGone) {
            result.complete(GAP);
        } else {
            reject(
                    "UNKNOWN_CALL",
                    "no reachable node supports " + kind.path + ": check the addresses, or upgrade the nodes");
        }
    }

    private void reject(String reason, String message) {
        result.completeExceptionally(Outcomes.toRejection(action(), reason, message));
    }

    private String action() {
        return "cannot " + kind.name().toLowerCase(Locale.ROOT) + " \"" + body.getOrDefault("name", body.get("prefix"))
                + "\"";
    }

    private final class QueryCall extends Call {
        QueryCall(Node node) {
            super(node, kind.path, Query.this.body, kind == Kind.WATCH);
        }

        @Override
        void onResponse(int status, Object json) {
            var response = new Fields(json instanceof Map<?, ?> object ? object : Map.of());
            var reason = response.string("reason");
            var message =
                    reason.isEmpty() ? Hold.UNEXPECTED_RESPONSE + " (HTTP " + status + ")" : response.string("message");
            // A running watch outlasts a node that is at its limit, or an older node during a rolling upgrade.
            boolean isRunningWatch = deadline == Hold.NEVER;
            if (status == 200 && response.map().get(kind.array) instanceof List) {
                engine.cluster.reportSuccess(node);
                result.complete(response);
            } else if (reason.equals("REVISION_AHEAD")) {
                result.complete(GAP);
            } else if (isRunningWatch && (status == 404 || status == 429)) {
                failOver(message);
            } else if (status == 404 || reason.equals("REVISION_GONE")) {
                isRevisionGone |= status != 404;
                unableNodes.add(node);
                recoveryDeadline = Math.min(recoveryDeadline, engine.clock.now() + RECOVERY_TIMEOUT);
                failOver(message);
            } else if (Hold.FINAL_STATUSES.contains(status) && !reason.isEmpty()) {
                reject(reason, message);
            } else {
                transport.reportInvalid();
                failOver(message);
            }
        }

        @Override
        void onFailure(String message, boolean isTransient) {
            failOver(message);
        }
    }
}
