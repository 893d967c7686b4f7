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
 * <p>Only tasks of the {@link Loop} change the {@link Hold}. Other code reads the status that they publish, and sets volatile flags
 * for the next step.
 */
final class Keeper {
    /** The wait of a program that was away for too long, for example suspended, ends like this. It starts again. */
    private static final Set<String> AWAY = Set.of("expired", "unknown");

    /** When it goes on after an unexpected failure. */
    private static final long RETRY = SECONDS.toNanos(1);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Engine engine;
    private final Map<String, Object> fields;
    private final List<String> names;
    private final long ttl;
    private final boolean waits;
    private final long deadline;
    private final Thread holder;
    private final CompletableFuture<Void> settled = new CompletableFuture<>();
    private final CountDownLatch over = new CountDownLatch(1);
    private final CompletableFuture<Loss> loss = new CompletableFuture<>();
    private final Interrupt interrupt = new Interrupt();

    private volatile Status status = Status.NEW;
    private volatile boolean isWanted = true;
    private volatile boolean isExpired;
    private volatile boolean isAbandoned;
    private volatile boolean isSilent;
    private volatile long keptFor;
    private volatile boolean isConfirmed;

    // The rest is confined to the loop.
    private final List<HoldCall> calls = new ArrayList<>(2);
    private final Loop.Timer timer;
    private Hold hold;
    /** The index in the cluster of the hold's node 0. */
    private int first;
    /** Whether it has, or is queued for, a permit of {@link Engine#starts}. */
    private boolean isStarting;
    /** The state in which it last requested a permit of {@link Engine#longPolls}, or null. */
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
     * @param holder the thread that wants the locks, or null if there is none in particular
     */
    Keeper(Engine engine, Map<String, Object> fields, List<String> names, long ttl, long timeout, Thread holder) {
        this.engine = engine;
        this.fields = fields;
        this.names = names;
        this.ttl = ttl;
        this.holder = holder;
        waits = timeout > 0;
        deadline = Math.min(engine.clock.now() + (waits ? timeout : Hold.FIRST_ATTEMPT_MAX), Hold.NEVER);
        timer = engine.loop.timer(this::step);
        begin();
        if (!engine.add(this, timeout == Hold.NEVER, this::start)) {
            isSilent = true;
            over.countDown();
        }
    }

    List<String> names() {
        return names;
    }

    Thread holder() {
        return holder;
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
    void awaitOver(long timeout) {
        try {
            over.await(timeout, NANOSECONDS);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Completed in a thread of its own once the locks are lost. */
    CompletableFuture<Loss> loss() {
        return loss;
    }

    Interrupt interrupt() {
        return interrupt;
    }

    /** Returns how things are by the clock, which the loop may notice later. */
    Status status() {
        long now = engine.clock.now(); // First, because the locks may be renewed at any moment.
        var seen = status;
        if (seen.state() == State.HELD && (isExpired || now >= seen.until())) {
            if (!isExpired) {
                isExpired = true; // For good, whatever answer comes later.
                reportLoss();
                wake();
            }
            return seen.as(State.LOST, "expired");
        }
        if (isAbandoned && !seen.tokens().isEmpty()) {
            return seen.as(State.LOST, "released");
        }
        return !isWanted && (seen.state() == State.WAITING || seen.state() == State.HELD)
                ? seen.as(State.RELEASED, "released")
                : seen;
    }

    boolean isHeld() {
        return status().state() == State.HELD;
    }

    /** Whether the user has the locks, or has not noticed yet that they are about to be released. */
    boolean isInUse() {
        return isWanted && !isExpired && status.state() == State.HELD;
    }

    boolean isWaiting() {
        return status().state() == State.WAITING;
    }

    /** Whether the cluster holds nothing for this any more, as a node has confirmed. */
    boolean isConfirmed() {
        return isConfirmed;
    }

    /** Returns for how long the locks are still held if nothing renews them. */
    long left() {
        var seen = status();
        return seen.state() == State.HELD ? Math.max(seen.until() - engine.clock.now(), 0) : 0;
    }

    /** Releases the locks after this time, even if the program has ended by then, or gives up the wait. Returns at once. */
    void release(long after) {
        keptFor = after;
        isWanted = false;
        wake();
    }

    /** Like {@code release(0)}, and later holds of the same locks wait for the release. */
    void releaseInBackground() {
        // Queued before the release becomes visible, so that it precedes any hold that is started because of it.
        engine.loop.run(() -> {
            if (!hold.isOver()) {
                backgroundRelease = engine.releases.add(names);
            }
        });
        release(0);
    }

    /** Leaves the queue, without an exception for the thread that waits. */
    void leaveSilently() {
        isSilent = true;
        release(0);
    }

    /** Interrupts the work under the locks, if it can be interrupted. They stay held until it has ended. */
    void interruptWork() {
        if (isInUse() && interrupt.isArmed()) {
            isAbandoned = true;
            reportLoss();
        }
    }

    /** Takes the locks from a holder that still uses them. */
    void abandon() {
        if (isWanted) {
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

    private void begin() {
        var all = new HashMap<>(fields);
        all.put("id", HexFormat.of().formatHex(Entropy.bytes(16)));
        hold = new Hold(new Hold.Wish(all, ttl, waits, deadline), engine.cluster.nodes.size(), engine.clock.now());
    }

    private void start() {
        earlierReleases = engine.releases.of(names);
        if (earlierReleases != null) {
            earlierReleases.thenRun(this::wake);
        }
        step();
    }

    /** Does what is due, and sets the timer for the next step. */
    private void step() {
        if (over.getCount() == 0) {
            return;
        }
        try {
            advance();
        } catch (RuntimeException | Error problem) {
            timer.setAfter(RETRY); // The locks must be renewed even after, for example, a lack of memory.
            throw problem;
        }
    }

    private void advance() {
        long now = readNotes();
        if (isWanted && hold.state() == State.LOST && hold.tokens().isEmpty() && AWAY.contains(hold.reason())) {
            begin();
        }
        var overdue = hold.overdue(now);
        for (var call : calls) {
            if (call.request == overdue) {
                call.reportLate();
            }
        }
        if (hold.state() == State.WAITING && !hold.hasSent()) {
            admit();
        }
        chooseNode();
        hold.setMayLinger(mayLongPoll());
        for (var next = hold.next(now); next != null; next = hold.next(now)) {
            send(next);
        }
        for (int at = calls.size() - 1; at >= 0; at--) {
            if (!hold.counts(calls.get(at).request)) {
                calls.remove(at).cancel();
            }
        }
        releasePermits();
        if (hold.isOver()) {
            timer.cancel();
        } else {
            timer.setAt(hold.wakeAt());
        }
        publish();
    }

    /** Tells the hold what the user has seen and wants. Returns the time. */
    private long readNotes() {
        long now = engine.clock.now();
        if (isExpired) {
            hold.expire(now);
        } else if (!isWanted && keptFor > 0) {
            hold.releaseAfter(keptFor, now);
        } else if (!isWanted) {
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
            hold.setMayBegin(engine.starts.acquire(this));
        }
    }

    private boolean isAwaitingRelease() {
        return earlierReleases != null && !earlierReleases.isDone();
    }

    /** A new hold starts at the preferred node. An older one moves to the leader between two requests. */
    private void chooseNode() {
        var cluster = engine.cluster;
        if (!hold.hasSent() || hold.isNodeProven() && !hold.hasOpenRequests() && cluster.isAtLeader()) {
            first = Math.floorMod(cluster.preferredIndex() - hold.node(), cluster.nodes.size());
        }
    }

    private Node node(int index) {
        return engine.cluster.nodes.get((first + index) % engine.cluster.nodes.size());
    }

    /** Only plain long polls need a permit. Held locks get at most half, because theirs merely report a loss sooner. */
    private boolean mayLongPoll() {
        var state = hold.state();
        if (!hold.isNodeProven() || state != State.WAITING && state != State.HELD) {
            return true; // The next request is no long poll anyway.
        }
        boolean isMultiplexed = node(hold.node()).isMultiplexed() && !isOversized;
        if (isMultiplexed && !hold.hasOpenRequests() || state != longPollState) {
            releaseLongPoll();
        }
        if (isMultiplexed) {
            return true;
        }
        longPollState = state;
        return state == State.WAITING
                ? engine.longPolls.acquire(this)
                : engine.longPolls.tryAcquire(this, Engine.LONG_POLLS_MAX / 2);
    }

    private void releaseLongPoll() {
        if (longPollState != null) {
            longPollState = null;
            engine.longPolls.release(this);
        }
    }

    private void releasePermits() {
        if (hold.state() != longPollState) {
            releaseLongPoll();
        }
        if (isStarting && (hold.state() != State.WAITING || !hold.answer().isEmpty())) {
            isStarting = false;
            engine.starts.release(this);
            if (hold.state() == State.FAILED && hold.reason().equals("unreachable")) {
                engine.starts.grantAll(); // The others have to report the outage soon, too.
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
        var problem = hold.failure().isEmpty() ? "" : node(hold.failedNode()) + ": " + hold.failure();
        if (isAwaitingRelease()) {
            problem = "no node has confirmed the background release that must precede it";
        }
        status = new Status(hold.state(), hold.until(), hold.tokens(), hold.reason(), hold.answer(), problem);
        if (hold.state() == State.LOST && !hold.tokens().isEmpty() && !isLossReported) {
            isLossReported = true;
            reportLoss();
        }
        isConfirmed = hold.isConfirmed();
        if (hold.state() != State.WAITING && (!isSilent || !hold.tokens().isEmpty())) {
            settled.complete(null);
        }
        if (hold.isOver()) {
            if (backgroundRelease != null) {
                backgroundRelease.complete(null);
            }
            engine.remove(this);
            over.countDown();
        }
    }

    private void reportLoss() {
        interrupt.send();
        engine.callbacks.execute(() -> loss.complete(Report.loss(names, status())));
    }

    private final class HoldCall extends Call {
        private final Hold.Request request;

        HoldCall(Hold.Request request) {
            super(node(request.node()), request.path(), request.body(), request.delay() > 0);
            this.request = request;
        }

        @Override
        void onResponse(int status, Object response) {
            calls.remove(this);
            if (hold.answered(request, status, response, readNotes())) {
                engine.cluster.reportSuccess(node);
            } else {
                carrier.reportInvalid();
            }
            step();
        }

        @Override
        void onFailure(String why, boolean isTransient) {
            calls.remove(this);
            LOGGER.log(System.Logger.Level.DEBUG, "{0}: {1}: {2}", names, node, why);
            if (isTransient) {
                hold.disconnected(request, why, readNotes());
            } else {
                hold.failed(request, why, readNotes());
            }
            step();
        }
    }
}
