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
 * Carries one hold between its rules, the connections and the user.
 *
 * <p>Only tasks of the {@link EventLoop} change the {@link Hold}. Other code reads the status that they publish, and sets volatile flags
 * for the next step.
 */
final class HoldDriver {
    /** The wait of a program that was away for too long, for example suspended, ends like this. It starts again. */
    private static final Set<String> REQUEUE_REASONS = Set.of("expired", "unknown");

    /** When it goes on after an unexpected failure. */
    private static final long RETRY_DELAY = SECONDS.toNanos(1);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Engine engine;
    private final Map<String, Object> fields;
    private final List<String> names;
    private final long ttl;
    private final boolean waits;
    private final long deadline;
    private final Thread holderThread;
    private final CompletableFuture<Void> settled = new CompletableFuture<>();
    private final CountDownLatch finished = new CountDownLatch(1);
    private final CompletableFuture<Loss> loss = new CompletableFuture<>();
    private final Interrupter interrupter = new Interrupter();

    private volatile HoldStatus status = HoldStatus.INITIAL;
    private volatile boolean isNeeded = true;
    private volatile boolean isExpired;
    private volatile boolean isAbandoned;
    private volatile boolean suppressesResult;
    private volatile long releaseDelay;
    private volatile boolean isReleaseConfirmed;

    // The rest is confined to the loop.
    private final List<HoldCall> calls = new ArrayList<>(2);
    private final EventLoop.Timer timer;
    private Hold hold;
    /** The index in the cluster of the hold's node 0. */
    private int nodeOffset;
    /** Whether it has, or is queued for, a permit of {@link Engine#startPermits}. */
    private boolean isStarting;
    /** The state in which it last requested a permit of {@link Engine#longPollPermits}, or null. */
    private State longPollState;

    private boolean isOversized;
    private boolean isLossReported;
    /** The background releases that must end before the first request, or null. */
    private CompletableFuture<Void> earlierReleases;
    /** Its own background release, or null. */
    private CompletableFuture<Void> backgroundRelease;

    /**
     * Begins at once.
     *
     * @param fields those of each request, without the id
     * @param timeout how long to wait: 0 for a try
     * @param holderThread the thread that wants the locks, or null if there is none in particular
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
        waits = timeout > 0;
        deadline = Math.min(engine.clock.now() + (waits ? timeout : Hold.FIRST_ATTEMPT_TIMEOUT), Hold.NEVER);
        timer = engine.loop.newTimer(this::step);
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

    /** Completed once the locks are held or refused, on the loop: whatever depends on it must run elsewhere. */
    CompletableFuture<Void> settled() {
        return settled;
    }

    /** Waits until the locks are held or refused. An interrupt takes the request back. */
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

    /** Waits until nothing is left to do, or for this long. An interrupt ends the wait, too. */
    void awaitFinished(long timeout) {
        try {
            finished.await(timeout, NANOSECONDS);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Completed in a thread of its own once the locks are lost. */
    CompletableFuture<Loss> loss() {
        return loss;
    }

    Interrupter interrupter() {
        return interrupter;
    }

    /** Returns how things are by the clock, which the loop may notice later. */
    HoldStatus status() {
        long now = engine.clock.now(); // First, because the locks may be renewed at any moment.
        var snapshot = status;
        if (snapshot.state() == State.HELD && (isExpired || now >= snapshot.localDeadline())) {
            if (!isExpired) {
                isExpired = true; // For good, whatever answer comes later.
                reportLoss();
                wake();
            }
            return snapshot.withState(State.LOST, "expired");
        }
        if (isAbandoned && !snapshot.tokens().isEmpty()) {
            return snapshot.withState(State.LOST, "released");
        }
        return !isNeeded && (snapshot.state() == State.WAITING || snapshot.state() == State.HELD)
                ? snapshot.withState(State.RELEASED, "released")
                : snapshot;
    }

    boolean isHeld() {
        return status().state() == State.HELD;
    }

    /** Whether the user has the locks, or has not noticed yet that they are about to be released. */
    boolean isInUse() {
        return isNeeded && !isExpired && status.state() == State.HELD;
    }

    boolean isWaiting() {
        return status().state() == State.WAITING;
    }

    /** Whether the cluster holds nothing for this any more, as a node has confirmed. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Returns for how long the locks are still held if nothing renews them. */
    long remaining() {
        var snapshot = status();
        return snapshot.state() == State.HELD ? Math.max(snapshot.localDeadline() - engine.clock.now(), 0) : 0;
    }

    /** Releases the locks after this time, even if the program has ended by then, or gives up the wait. Returns at once. */
    void release(long delay) {
        releaseDelay = delay;
        isNeeded = false;
        wake();
    }

    /** Like {@code release(0)}, and later holds of the same locks wait for the release. */
    void releaseInBackground() {
        // Queued before the release becomes visible, so that it precedes any hold that is started because of it.
        engine.loop.run(() -> {
            if (!hold.isFinished()) {
                backgroundRelease = engine.pendingReleases.add(names);
            }
        });
        release(0);
    }

    /** Leaves the queue, without an exception for the thread that waits. */
    void cancelSilently() {
        suppressesResult = true;
        release(0);
    }

    /** Interrupts the work under the locks, if it can be interrupted. They stay held until it has ended. */
    void interruptWork() {
        if (isInUse() && interrupter.isArmed()) {
            isAbandoned = true;
            reportLoss();
        }
    }

    /** Takes the locks from a holder that still uses them. */
    void abandon() {
        if (isNeeded) {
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

    private void createHold() {
        var requestFields = new HashMap<>(fields);
        requestFields.put("id", HexFormat.of().formatHex(Entropy.bytes(16)));
        hold = new Hold(
                new Hold.Spec(requestFields, ttl, waits, deadline), engine.cluster.nodes.size(), engine.clock.now());
    }

    private void start() {
        earlierReleases = engine.pendingReleases.allOf(names);
        if (earlierReleases != null) {
            earlierReleases.thenRun(this::wake);
        }
        step();
    }

    /** Does what is due, and sets the timer for the next step. */
    private void step() {
        if (finished.getCount() == 0) {
            return;
        }
        try {
            advance();
        } catch (RuntimeException | Error error) {
            timer.setAfter(RETRY_DELAY); // The locks must be renewed even after, for example, a lack of memory.
            throw error;
        }
    }

    private void advance() {
        long now = applyUserEvents();
        if (isNeeded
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
            timer.setAt(hold.wakeAt());
        }
        publish();
    }

    /** Tells the hold what the user has seen and wants. Returns the time. */
    private long applyUserEvents() {
        long now = engine.clock.now();
        if (isExpired) {
            hold.expire(now);
        } else if (!isNeeded && releaseDelay > 0) {
            hold.releaseAfter(releaseDelay, now);
        } else if (!isNeeded) {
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

    /** A new hold starts at the preferred node. An older one moves to the leader between two requests. */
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

    /** Only plain long polls need a permit. Held locks get at most half, because theirs merely report a loss sooner. */
    private boolean mayLongPoll() {
        var state = hold.state();
        if (!hold.isNodeResponsive() || state != State.WAITING && state != State.HELD) {
            return true; // The next request is no long poll anyway.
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
                engine.startPermits.grantAll(); // The others have to report the outage soon, too.
            }
        }
    }

    private void send(Hold.Request request) {
        var call = new HoldCall(request);
        isOversized = !call.fitsWebSocket();
        calls.add(call);
        call.node.send(call);
    }

    private void publish() {
        var error = hold.failure().isEmpty() ? "" : node(hold.failedNode()) + ": " + hold.failure();
        if (isAwaitingRelease()) {
            error = "no node has confirmed the background release that must precede it";
        }
        status = new HoldStatus(
                hold.state(), hold.localDeadline(), hold.tokens(), hold.reason(), hold.lastResponse(), error);
        if (hold.state() == State.LOST && !hold.tokens().isEmpty() && !isLossReported) {
            isLossReported = true;
            reportLoss();
        }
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

    private void reportLoss() {
        interrupter.trigger();
        engine.callbacks.execute(() -> loss.complete(Outcomes.toLoss(names, status())));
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
