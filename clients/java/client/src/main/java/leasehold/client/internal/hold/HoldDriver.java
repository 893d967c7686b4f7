package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Entropy;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.connection.Address;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.connection.Failure;
import leasehold.client.internal.hold.Hold.State;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Response;

/**
 * Drives a {@link Hold} state machine: sends its requests, feeds it responses, and publishes its status to a
 * {@link HoldHandle}. Confined to the event loop.
 */
final class HoldDriver {
    /**
     * The loss reasons of a waiter that was paused for too long, for example by a suspend. Such a waiter queues again.
     */
    private static final Set<String> REQUEUE_REASONS = Set.of("expired", "unknown");

    /** The delay before a step is retried after an unexpected exception. */
    private static final long RETRY_DELAY = SECONDS.toNanos(1);

    private final Engine engine;
    private final HoldHandle handle;
    private final HoldSpec spec;
    private final List<HoldCall> calls = new ArrayList<>(2);
    private final EventLoop.Timer timer;
    /** Null if the client has no hook. */
    private final Reporter.Tracker tracker;

    /** When {@link #timer} is due. */
    private long wakeAt = Clock.NEVER;

    private Hold hold;
    /** The address that sent the last response. */
    private Address responder;
    /** The most informative failure since the last successful response. */
    private Failure worstFailure = Failure.NONE;
    /** Whether this hold has, or is queued for, one of the {@link Engine#startPermits}. */
    private boolean isStarting;
    /** The state in which this hold last requested one of the {@link Engine#longPollPermits}, or null. */
    private State longPollState;

    private boolean isOversized;
    private boolean isLossReported;
    private boolean isRemoved;
    /**
     * Completes when the background releases that must precede the first request have finished. Null if there are none.
     */
    private CompletableFuture<Void> earlierReleases;
    /** This hold's background release, or null. */
    private CompletableFuture<Void> backgroundRelease;

    /** Safe to call from any thread. The fields of {@code spec} exclude the id. */
    HoldDriver(Engine engine, HoldHandle handle, HoldSpec spec) {
        this.engine = engine;
        this.handle = handle;
        this.spec = spec;
        timer = engine.loop.newTimer(this::step);
        tracker = engine.reporter == null ? null : engine.reporter.new Tracker(handle, engine.clock.now());
        createHold();
    }

    void start() {
        hold.notBefore = engine.cluster.notBefore();
        earlierReleases = engine.pendingReleases.blockersOf(handle.names());
        if (earlierReleases != null) {
            earlierReleases.thenRun(this::wake);
            wakeAt = hold.startedAt(); // The wait for them has already begun, so a late first step counts as a pause.
        }
        step();
    }

    /** Schedules a step. Safe to call from any thread. */
    void wake() {
        engine.loop.run(this::step);
    }

    void registerBackgroundRelease() {
        if (!hold.isFinished()) {
            backgroundRelease = engine.pendingReleases.add(handle.names());
        }
    }

    void lose(Fields response) {
        if (hold.state() == State.HELD) {
            hold.lose(response, engine.clock.now());
            step();
        }
    }

    private void createHold() {
        var fields = new HashMap<>(spec.fields());
        fields.put("id", HexFormat.of().formatHex(Entropy.bytes(16)));
        var withId = new HoldSpec(fields, spec.ttl(), spec.shouldWait(), spec.deadline(), spec.maxHold());
        hold = new Hold(withId, engine.clock.now());
        // Any lock may be the resource of a try statement, so every loss counts as the failure of a task.
        hold.exitStatusAfterLoss = ExitStatus.LOST;
    }

    /** Advances the state machine, and sets the timer for the next step. */
    private void step() {
        if (isRemoved) {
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
        long now = applyEvents();
        if (handle.isLockNeeded()
                && hold.state() == State.LOST
                && !hold.wasGranted()
                && REQUEUE_REASONS.contains(hold.reason())) {
            createHold();
        }
        // Report a timeout before the retry, so that the retry avoids the unresponsive address.
        var overdue = hold.overdueRequest(now);
        for (var call : calls) {
            if (call.request == overdue) {
                engine.cluster.onOverdue(call);
                recordFailure(call.request, call.timeoutFailure());
            }
        }
        if (hold.state() == State.WAITING && !hold.hasSent()) {
            admit();
        }
        hold.addressCount = engine.cluster.addressCount();
        if (engine.cluster.current() != responder) {
            hold.onAddressChanged();
        }
        hold.mayLongPoll = hold.state() == State.HELD ? mayPollForLoss() : mayLongPoll();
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
            long dueAt = hold.wakeAt();
            if (hold.state() == State.HELD) {
                dueAt = Math.min(
                        dueAt, handle.effectiveDeadline(hold.deadline()).at());
            }
            wakeAt = Math.max(dueAt, now);
            timer.setAt(dueAt);
        }
        publish();
    }

    /** Applies a pause of this process, and what other threads have flagged. Returns the current time. */
    private long applyEvents() {
        long now = handle.applyUserEvents(hold);
        if (now - Constants.PAUSE > wakeAt) {
            wakeAt = Clock.NEVER;
            hold.onPause(now);
        }
        return now;
    }

    /** Decides whether the first request may be sent. */
    private void admit() {
        hold.isAwaitingRelease = earlierReleases != null && !earlierReleases.isDone();
        if (!hold.isAwaitingRelease) {
            isStarting = true;
            hold.mayStart = engine.startPermits.acquire(this);
        }
    }

    /** Returns whether a waiter's next request may be a long poll. Only long polls over plain HTTP need a permit. */
    private boolean mayLongPoll() {
        if (!hold.isResponsive()) {
            return true; // The next request will not be a long poll anyway.
        }
        boolean isMultiplexed = !engine.cluster.current().isPlain() && !isOversized;
        if (isMultiplexed && !hold.hasRequestsInFlight()) {
            releaseLongPollPermit();
        }
        if (isMultiplexed) {
            return true;
        }
        longPollState = State.WAITING;
        return engine.longPollPermits.acquire(this);
    }

    /** Held locks get at most half of the permits: a loss poll has no time limit, and only detects a loss sooner. */
    private boolean mayPollForLoss() {
        if (hold.lossPoll.request() != null) {
            return true;
        }
        releaseLongPollPermit();
        if (!engine.cluster.current().isPlain()) {
            return true;
        }
        longPollState = State.HELD;
        return engine.longPollPermits.tryAcquire(this, Constants.LONG_POLLS_MAX / 2);
    }

    private void releaseLongPollPermit() {
        if (longPollState != null) {
            longPollState = null;
            engine.longPollPermits.release(this);
        }
    }

    private void releasePermits() {
        if (hold.state() != longPollState || longPollState == State.HELD && hold.lossPoll.request() == null) {
            releaseLongPollPermit();
        }
        if (isStarting && (hold.state() != State.WAITING || hold.isQueued())) {
            isStarting = false;
            engine.startPermits.release(this);
            if (hold.state() == State.FAILED && hold.reason().equals("unreachable")) {
                engine.startPermits.grantAll(); // Let the queued holds detect the outage promptly, too.
            }
        }
    }

    private void send(HoldRequest request) {
        var call = new HoldCall(request);
        isOversized = !call.fitsWebSocket();
        calls.add(call);
        engine.cluster.send(call);
    }

    private void recordFailure(HoldRequest request, Failure failure) {
        BackgroundLog.log(System.Logger.Level.DEBUG, handle.names() + ": " + failure, null);
        if (request.path().equals(Call.HOLD_PATH)) {
            worstFailure = worstFailure.merge(failure);
        }
    }

    private void publish() {
        var error = hold.isAwaitingRelease
                ? "no node has confirmed the background release that must precede it"
                : worstFailure.toString();
        handle.publish(hold.status(error), hold.isReleaseConfirmed());
        if (hold.state() == State.LOST && hold.wasGranted() && !isLossReported) {
            isLossReported = true;
            handle.reportLoss();
            if (hold.reason().equals(HoldStatus.MAX_HOLD)) { // Work that hangs never sees the loss.
                var message = "lost the lock " + String.join(", ", handle.names()) + ": " + HoldStatus.MAX_HOLD_MESSAGE;
                BackgroundLog.log(System.Logger.Level.WARNING, message, null);
            }
        }
        if (tracker != null) {
            tracker.update(hold, engine.clock.now());
        }
        if (hold.isQueued()) {
            engine.selfWaits.schedule();
        }
        if (hold.isFinished()) {
            isRemoved = true;
            if (backgroundRelease != null) {
                backgroundRelease.complete(null);
            }
            engine.remove(handle);
        }
        handle.wakeWaiters(hold.isClosed());
    }

    private final class HoldCall extends Call {
        private final HoldRequest request;

        HoldCall(HoldRequest request) {
            super(
                    request.path(),
                    request.body(),
                    request.kind(),
                    request.sentAt(),
                    request.waitTime(),
                    request.isQuiet());
            this.request = request;
        }

        @Override
        protected void onResponse(Response response) {
            if (!isLossPoll()) {
                responder = address();
                // Only the responses to renewals show that the poll's connection is alive.
                if (calls.stream().anyMatch(other -> other.isLossPoll() && !other.sharesConnection(this))) {
                    hold.lossPoll.end();
                }
            }
            var error = hold.onResponse(request, response, end());
            if (!error.isEmpty()) {
                recordFailure(request, address().badResponse(response, error));
            } else if (hold.isResponsive()) {
                worstFailure = Failure.NONE;
            }
            step();
        }

        @Override
        protected void onFailure(Failure failure) {
            recordFailure(request, failure);
            hold.onFailure(request, failure.severity() == Failure.Severity.NO_RESPONSE, end());
            step();
        }

        @Override
        protected void onInterrupted() {
            hold.onInterrupted(request, end());
            step();
        }

        /** Prepares the hold for this call's outcome, and returns the current time. */
        private long end() {
            calls.remove(this);
            // The delay is not read at every step, so that other holds cannot keep postponing this one.
            hold.notBefore = engine.cluster.notBefore();
            return applyEvents();
        }
    }
}
