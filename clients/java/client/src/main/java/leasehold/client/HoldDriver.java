package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import leasehold.client.Hold.State;

/**
 * Drives a {@link Hold} state machine: sends its requests, feeds it responses, and exposes its status to the
 * application.
 *
 * <p>Only {@link EventLoop} tasks modify the {@code Hold}. Other threads read the published status, and set volatile
 * flags that the next step applies.
 */
final class HoldDriver {
    /**
     * The loss reasons of a waiter that was paused for too long, for example by a suspend. Such a waiter queues again.
     */
    private static final Set<String> REQUEUE_REASONS = Set.of("expired", "unknown");

    /** The delay before a step is retried after an unexpected exception. */
    private static final long RETRY_DELAY = SECONDS.toNanos(1);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Engine engine;
    private final Map<String, Object> fields;
    private final List<String> names;
    private final long ttl;
    private final boolean shouldWait;
    private final long deadline;
    private final Thread holderThread;
    private final CompletableFuture<Void> settled = new CompletableFuture<>();
    private final CountDownLatch finished = new CountDownLatch(1);
    private final CompletableFuture<Loss> loss = new CompletableFuture<>();
    private final Interrupter interrupter = new Interrupter();

    private volatile HoldStatus status = HoldStatus.INITIAL;
    private volatile boolean isLockNeeded = true;
    private volatile boolean isExpired;
    private volatile boolean isAbandoned;
    private volatile boolean suppressesResult;
    private volatile long releaseDelay;
    private volatile boolean isReleaseConfirmed;
    private volatile boolean outlivesClient;
    /** When the locks expire in spite of renewals. */
    private volatile long timeLimit = Hold.NEVER;

    // The remaining fields are confined to the event loop.
    private final List<HoldCall> calls = new ArrayList<>(2);
    private final EventLoop.Timer timer;
    /** Null if the client has no hook. */
    private final Reporter.Tracker tracker;

    private EventLoop.Timer selfWaitCheck;
    private Hold hold;
    /** The index in {@link Cluster#nodes} that corresponds to the hold's node 0. */
    private int nodeOffset;
    /** Whether this hold has, or is queued for, one of the {@link Engine#startPermits}. */
    private boolean isStarting;
    /** The state in which this hold last requested one of the {@link Engine#longPollPermits}, or null. */
    private State longPollState;

    private boolean isOversized;
    private boolean isLossReported;
    /**
     * Completes when the background releases that must precede the first request have finished. Null if there are none.
     */
    private CompletableFuture<Void> earlierReleases;
    /** This hold's background release, or null. */
    private CompletableFuture<Void> backgroundRelease;

    /**
     * Creates the hold and starts it immediately.
     *
     * @param fields the fields that every request shares, excluding the id
     * @param timeout how long to wait in nanoseconds, or 0 for a try-lock
     * @param holderThread the acquiring thread, or null for an asynchronous acquire
     */
    HoldDriver(
            Engine engine,
            Map<String, Object> fields,
            List<String> names,
            long ttl,
            long timeout,
            Thread holderThread) {
        this.engine = engine;
        this.fields = fields;
        this.names = names;
        this.ttl = ttl;
        this.holderThread = holderThread;
        shouldWait = timeout > 0;
        deadline = Math.min(engine.clock.now() + (shouldWait ? timeout : Hold.FIRST_ATTEMPT_TIMEOUT), Hold.NEVER);
        timer = engine.loop.newTimer(this::step);
        tracker = engine.reporter == null ? null : engine.reporter.new Tracker(this, engine.clock.now());
        createHold();
        if (!engine.add(this, timeout == Hold.NEVER, this::start)) {
            suppressesResult = true;
            finished.countDown();
        }
    }

    List<String> names() {
        return names;
    }

    Thread holderThread() {
        return holderThread;
    }

    /**
     * Returns a future that completes when the wait ends. It completes on the event loop, so dependent actions must run
     * on another thread.
     */
    CompletableFuture<Void> settled() {
        return settled;
    }

    /** Blocks until the locks are granted or the wait fails. An interrupt cancels the request. */
    void await() throws InterruptedException {
        try {
            settled.get();
        } catch (InterruptedException interrupted) {
            release(0);
            throw interrupted;
        } catch (ExecutionException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /** Blocks until the hold is finished, the timeout elapses, or the thread is interrupted. */
    void awaitFinished(long timeout) {
        try {
            finished.await(timeout, NANOSECONDS);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns a future that completes on a callback thread when the locks are lost. */
    CompletableFuture<Loss> loss() {
        return loss;
    }

    Interrupter interrupter() {
        return interrupter;
    }

    /** Returns the current status, including an expiry or release that the event loop has not processed yet. */
    HoldStatus status() {
        long now = engine.clock.now(); // Read the clock first: a renewal may race with this call.
        var snapshot = status;
        if (snapshot.state() == State.HELD && (isExpired || now >= expiresAt(snapshot))) {
            if (!isExpired) {
                isExpired = true; // Expiry is final, even if a renewal succeeds later.
                reportLoss();
                wake();
            }
            return snapshot.withState(State.LOST, "expired");
        }
        if (isAbandoned && !snapshot.tokens().isEmpty()) {
            return snapshot.withState(State.LOST, "released");
        }
        return !isLockNeeded && (snapshot.state() == State.WAITING || snapshot.state() == State.HELD)
                ? snapshot.withState(State.RELEASED, "released")
                : snapshot;
    }

    boolean isHeld() {
        return status().state() == State.HELD;
    }

    /** Returns whether the application holds the locks and has neither released them nor observed their expiry. */
    boolean isInUse() {
        return isLockNeeded && !isExpired && status.state() == State.HELD;
    }

    boolean isWaiting() {
        return status().state() == State.WAITING;
    }

    /** Returns whether this hold is known to have no grant or queue position in the cluster. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Returns the nanoseconds until the local deadline, or 0 if the locks are not held. */
    long remaining() {
        var snapshot = status();
        return snapshot.state() == State.HELD ? Math.max(expiresAt(snapshot) - engine.clock.now(), 0) : 0;
    }

    /**
     * Releases the locks after {@code delay}, even if the process has exited by then, or cancels the wait. Does not
     * block.
     */
    void release(long delay) {
        releaseDelay = delay;
        isLockNeeded = false;
        wake();
    }

    /** Like {@code release(0)}, but later holds on the same locks wait for the release to finish. */
    void releaseInBackground() {
        // Queue this before the release becomes visible, so that it precedes any hold started in reaction to the
        // release.
        engine.loop.run(() -> {
            if (!hold.isFinished()) {
                backgroundRelease = engine.pendingReleases.add(names);
            }
        });
        release(0);
    }

    /** Cancels the wait without waking the waiting thread. */
    void cancelSilently() {
        suppressesResult = true;
        release(0);
    }

    void expireAfter(long delay) {
        if (isHeld()) {
            timeLimit = Math.min(engine.clock.now() + delay, Hold.NEVER);
            wake();
        }
    }

    void outliveClient() {
        outlivesClient = true;
    }

    boolean outlivesClient() {
        return outlivesClient;
    }

    Loss describeLoss() {
        var loss = Outcomes.toLoss(names, status());
        return loss.reason() == Loss.Reason.EXPIRED && isPastTimeLimit()
                ? new Loss(
                        loss.reason(),
                        "",
                        "lost the lock " + String.join(", ", names) + ": it was held past its time limit")
                : loss;
    }

    /** Applies a {@code lost} response without waiting for the next renewal. Must be called on the event loop. */
    void lose(Map<?, ?> response) {
        if (hold.state() == State.HELD) {
            hold.lose(response, engine.clock.now());
            step();
        }
    }

    /** Reports a loss to the holder, so that its work stops. The locks stay held until the holder closes them. */
    void stopWork() {
        if (isInUse()) {
            isAbandoned = true;
            reportLoss();
        }
    }

    /** Releases the locks even if they are still in use, and reports the loss to the holder. */
    void abandon() {
        if (isLockNeeded) {
            isAbandoned = true;
            release(0);
            if (!status.tokens().isEmpty()) {
                reportLoss();
            }
        }
    }

    /** Schedules a step. */
    void wake() {
        engine.loop.run(this::step);
    }

    private long expiresAt(HoldStatus snapshot) {
        return Math.min(snapshot.localDeadline(), timeLimit);
    }

    private boolean isPastTimeLimit() {
        return timeLimit <= Math.min(engine.clock.now(), status.localDeadline());
    }

    private void createHold() {
        var requestFields = new HashMap<>(fields);
        requestFields.put("id", HexFormat.of().formatHex(Entropy.bytes(16)));
        hold = new Hold(
                new Hold.Spec(requestFields, ttl, shouldWait, deadline),
                engine.cluster.nodes.size(),
                engine.clock.now());
    }

    private void start() {
        earlierReleases = engine.pendingReleases.allOf(names);
        if (earlierReleases != null) {
            earlierReleases.thenRun(this::wake);
        }
        step();
    }

    /** Advances the state machine, and sets the timer for the next step. */
    private void step() {
        if (finished.getCount() == 0) {
            return;
        }
        try {
            advance();
        } catch (RuntimeException | Error error) {
            timer.setAfter(RETRY_DELAY); // Keep renewing, even after an OutOfMemoryError.
            throw error;
        }
    }

    private void advance() {
        long now = applyUserEvents();
        if (isLockNeeded
                && hold.state() == State.LOST
                && hold.tokens().isEmpty()
                && REQUEUE_REASONS.contains(hold.reason())) {
            createHold();
        }
        var overdue = hold.overdueRequest(now);
        for (var call : calls) {
            if (call.request == overdue) {
                call.reportLate();
            }
        }
        if (hold.state() == State.WAITING && !hold.hasSent()) {
            admit();
        }
        chooseNode();
        hold.setMayLongPoll(mayLongPoll());
        for (var next = hold.nextRequest(now); next != null; next = hold.nextRequest(now)) {
            send(next);
        }
        for (int i = calls.size() - 1; i >= 0; i--) {
            if (!hold.isInFlight(calls.get(i).request)) {
                calls.remove(i).cancel();
            }
        }
        releasePermits();
        if (hold.isFinished()) {
            timer.cancel();
        } else {
            timer.setAt(hold.state() == State.HELD ? Math.min(hold.wakeAt(), timeLimit) : hold.wakeAt());
        }
        publish();
    }

    /** Applies any expiry or release that other threads have flagged. Returns the current time. */
    private long applyUserEvents() {
        long now = engine.clock.now();
        if (isExpired || now >= timeLimit) {
            hold.expire(now);
        } else if (!isLockNeeded && releaseDelay > 0) {
            hold.releaseAfter(releaseDelay, now);
        } else if (!isLockNeeded) {
            hold.release(now);
        }
        return now;
    }

    /** Decides whether the first request may be sent. */
    private void admit() {
        boolean isAwaitingRelease = isAwaitingRelease();
        hold.setAwaitingRelease(isAwaitingRelease);
        if (!isAwaitingRelease) {
            isStarting = true;
            hold.setMayStart(engine.startPermits.acquire(this));
        }
    }

    private boolean isAwaitingRelease() {
        return earlierReleases != null && !earlierReleases.isDone();
    }

    /** Points a new hold at the preferred node. An existing hold moves to the leader between requests. */
    private void chooseNode() {
        var cluster = engine.cluster;
        if (!hold.hasSent()
                || hold.isNodeResponsive() && !hold.hasRequestsInFlight() && cluster.isConnectedToLeader()) {
            nodeOffset = Math.floorMod(cluster.preferredIndex() - hold.node(), cluster.nodes.size());
        }
    }

    private Node node(int index) {
        return engine.cluster.nodes.get((nodeOffset + index) % engine.cluster.nodes.size());
    }

    /**
     * Returns whether the next request may be a long poll. Only long polls over plain HTTP need a permit. Held locks
     * get at most half of the permits, because their long polls only serve to detect a loss sooner.
     */
    private boolean mayLongPoll() {
        var state = hold.state();
        if (!hold.isNodeResponsive() || state != State.WAITING && state != State.HELD) {
            return true; // The next request will not be a long poll anyway.
        }
        boolean isMultiplexed = node(hold.node()).isMultiplexed() && !isOversized;
        if (isMultiplexed && !hold.hasRequestsInFlight() || state != longPollState) {
            releaseLongPollPermit();
        }
        if (isMultiplexed) {
            return true;
        }
        longPollState = state;
        return state == State.WAITING
                ? engine.longPollPermits.acquire(this)
                : engine.longPollPermits.tryAcquire(this, Engine.LONG_POLLS_MAX / 2);
    }

    private void releaseLongPollPermit() {
        if (longPollState != null) {
            longPollState = null;
            engine.longPollPermits.release(this);
        }
    }

    private void releasePermits() {
        if (hold.state() != longPollState) {
            releaseLongPollPermit();
        }
        if (isStarting && (hold.state() != State.WAITING || !hold.lastResponse().isEmpty())) {
            isStarting = false;
            engine.startPermits.release(this);
            if (hold.state() == State.FAILED && hold.reason().equals("unreachable")) {
                engine.startPermits.grantAll(); // Let the queued holds detect the outage promptly, too.
            }
        }
    }

    private void send(Hold.Request request) {
        var call = new HoldCall(request);
        isOversized = !call.fitsWebSocket();
        calls.add(call);
        engine.send(call);
    }

    private void publish() {
        var error = hold.failure().isEmpty() ? "" : node(hold.failedNode()) + ": " + hold.failure();
        if (isAwaitingRelease()) {
            error = "no node has confirmed the background release that must precede it";
        }
        status = new HoldStatus(
                hold.state(),
                hold.localDeadline(),
                hold.tokens(),
                hold.grant(),
                hold.reason(),
                hold.lastResponse(),
                error);
        if (hold.state() == State.LOST && !hold.tokens().isEmpty() && !isLossReported) {
            isLossReported = true;
            reportLoss();
        }
        if (tracker != null) {
            tracker.update(hold, engine.clock.now());
        }
        updateSelfWaitCheck();
        isReleaseConfirmed = hold.isReleaseConfirmed();
        if (hold.state() != State.WAITING
                && (!suppressesResult || !hold.tokens().isEmpty())) {
            settled.complete(null);
        }
        if (hold.isFinished()) {
            if (backgroundRelease != null) {
                backgroundRelease.complete(null);
            }
            engine.remove(this);
            finished.countDown();
        }
    }

    private void updateSelfWaitCheck() {
        boolean isQueued = hold.state() == State.WAITING && !hold.lastResponse().isEmpty();
        if (isQueued && selfWaitCheck == null && holderThread != null) {
            selfWaitCheck = SelfWaitWarning.schedule(engine, this);
        } else if (!isQueued && selfWaitCheck != null) {
            selfWaitCheck.cancel();
        }
    }

    private void reportLoss() {
        if (!isPastTimeLimit()) {
            interrupter.trigger();
        }
        engine.callbacks.execute(() -> loss.complete(describeLoss()));
    }

    private final class HoldCall extends Call {
        private final Hold.Request request;

        HoldCall(Hold.Request request) {
            super(node(request.node()), request.path(), request.body(), request.waitTime() > 0);
            this.request = request;
        }

        @Override
        void onResponse(int status, Object response) {
            calls.remove(this);
            if (hold.onResponse(request, status, response, applyUserEvents())) {
                engine.cluster.reportSuccess(node);
            } else {
                transport.reportInvalid();
            }
            step();
        }

        @Override
        void onFailure(String message, boolean isTransient) {
            calls.remove(this);
            LOGGER.log(System.Logger.Level.DEBUG, "{0}: {1}: {2}", names, node, message);
            if (isTransient) {
                hold.onDisconnect(request, message, applyUserEvents());
            } else {
                hold.onFailure(request, message, applyUserEvents());
            }
            step();
        }
    }
}
