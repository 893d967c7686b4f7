package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.hold.Hold.State;
import leasehold.client.internal.selection.Constants;

/**
 * The application's side of a hold, which any thread may use. It reads the status that its {@link HoldDriver} has
 * published, and sets volatile flags that the driver's next step applies.
 */
public final class HoldHandle {
    public final Interrupter interrupter = new Interrupter();

    final long createdAt;
    /** Confined to the event loop, like {@link #isSelfWaitLogged}. */
    long grantedAt = Clock.NEVER;

    boolean isSelfWaitLogged;

    private final Engine engine;
    private final List<String> names;
    private final Thread holderThread;
    /** Distinguishes the containers' shutdowns during this hold from earlier ones. */
    private final long containersMark;

    private final HoldDriver driver;
    private final CompletableFuture<Void> settled = new CompletableFuture<>();
    private final CountDownLatch finished = new CountDownLatch(1);
    private final CompletableFuture<HoldStatus> loss = new CompletableFuture<>();

    private volatile HoldStatus status = HoldStatus.INITIAL;
    private volatile boolean isLockNeeded = true;
    /** The deadline that a thread has seen pass, or null. It is final, even if a renewal succeeds later. */
    private volatile Deadline passedDeadline;

    private volatile boolean isAbandoned;
    private boolean suppressesResult;

    private volatile long releaseDelay;
    private volatile int exitStatus = ExitStatus.NONE;
    private volatile boolean isReleaseConfirmed;
    private volatile boolean outlivesClient;
    /** Whether {@link #keep} has been called. */
    private volatile boolean isKept;
    /** Unlike the maximum hold, any thread may move it at any time, so it is not part of the state machine. */
    private volatile Deadline timeLimit = Deadline.NONE;

    /**
     * Creates the hold and starts it immediately.
     *
     * @param fields the fields that every request shares, excluding the id
     * @param timeout how long to wait in nanoseconds, or 0 for a try-lock
     * @param maxHold how long after the grant renewals stop, or {@link Clock#NEVER}
     * @param holderThread the acquiring thread, or null for an asynchronous acquire
     */
    public HoldHandle(
            Engine engine,
            Map<String, Object> fields,
            List<String> names,
            long ttl,
            long timeout,
            long maxHold,
            Thread holderThread) {
        this.engine = engine;
        this.names = names;
        this.holderThread = holderThread;
        containersMark = engine.containers.mark();
        createdAt = engine.clock.now();
        long deadline = Math.min(createdAt + (timeout > 0 ? timeout : Constants.TRY_LOCK), Clock.NEVER);
        driver = new HoldDriver(engine, this, new HoldSpec(fields, ttl, timeout > 0, deadline, maxHold));
        engine.add(this, timeout == Clock.NEVER && holderThread != null, driver::start);
    }

    public List<String> names() {
        return names;
    }

    Thread holderThread() {
        return holderThread;
    }

    /**
     * Returns a future that completes when the wait ends. It completes on the event loop, so dependent actions must run
     * on another thread.
     */
    public CompletableFuture<Void> settled() {
        return settled;
    }

    /** Blocks until the locks are granted or the wait fails. An interrupt cancels the request. */
    public void await() throws InterruptedException {
        try {
            settled.get();
        } catch (InterruptedException interrupted) {
            release(0);
            throw interrupted;
        } catch (ExecutionException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /**
     * Blocks until the hold is finished, the timeout elapses, or the thread is interrupted. Returns false after a
     * timeout.
     */
    public boolean awaitFinished(long timeout) {
        try {
            // A timeout that falls into a pause of this process starts again.
            for (int pauses = 0; ; pauses++) {
                long startedAt = System.nanoTime();
                if (finished.await(timeout, NANOSECONDS)) {
                    return true;
                }
                if (timeout <= 0
                        || System.nanoTime() - startedAt - Constants.PAUSE <= timeout
                        || pauses == Constants.PAUSES_MAX) {
                    return false;
                }
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            return true;
        }
    }

    /** Returns a future that completes on a callback thread when the locks are lost. */
    public CompletableFuture<HoldStatus> loss() {
        return loss;
    }

    /** Returns the current status, including an expiry or release that the event loop has not processed yet. */
    public HoldStatus status() {
        long now = engine.clock.now(); // Read the clock first: a renewal may race with this call.
        var snapshot = status;
        var deadline = effectiveDeadline(snapshot.deadline());
        // Another thread may have seen the deadline pass since the clock was read.
        if (snapshot.state() == State.HELD && (deadline == passedDeadline || now >= deadline.at())) {
            if (passedDeadline == null) {
                passedDeadline = deadline;
                reportLoss();
                driver.wake();
            }
            return snapshot.withState(State.LOST, deadline.reason());
        }
        if (isAbandoned && !snapshot.tokens().isEmpty()) {
            return snapshot.withState(State.LOST, "released");
        }
        return !isLockNeeded && (snapshot.state() == State.WAITING || snapshot.state() == State.HELD)
                ? snapshot.withState(State.RELEASED, "released")
                : snapshot;
    }

    public boolean isHeld() {
        return status().state() == State.HELD;
    }

    /** Returns whether the application has not released the locks, and their lease still protects its work. */
    boolean isOpen() {
        return isLockNeeded && (passedDeadline == null && status.state() == State.HELD || hasPassedMaxHold());
    }

    /** Returns whether the locks were lost to their maximum hold, after which their lease is valid for another TTL. */
    public boolean hasPassedMaxHold() {
        var passed = passedDeadline;
        return (passed != null ? passed.reason() : status.reason()).equals(HoldStatus.MAX_HOLD);
    }

    /** Returns whether the cluster may still have a grant that the application did not mean to leave behind. */
    boolean mayExpire() {
        return !status.tokens().isEmpty() && !isReleaseConfirmed && releaseDelay == 0;
    }

    boolean isWaiting() {
        return status().state() == State.WAITING;
    }

    /** Returns whether this hold is known to have no grant or queue position in the cluster. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Returns the nanoseconds until the local deadline, or 0 if the locks are not held. */
    public long remaining() {
        var snapshot = status();
        if (snapshot.state() != State.HELD) {
            return 0;
        }
        return Math.max(effectiveDeadline(snapshot.deadline()).at() - engine.clock.now(), 0);
    }

    /**
     * Releases the locks after {@code delay}, even if the process has exited by then, or cancels the wait. Does not
     * block.
     */
    public void release(long delay) {
        releaseDelay = delay;
        isLockNeeded = false;
        driver.wake();
    }

    /** Makes the release report that the work has succeeded. Call this before {@link #release}. */
    public void markSucceeded() {
        exitStatus = ExitStatus.SUCCESS;
    }

    /** Makes the release report that the work has failed. Call this before {@link #release}. */
    public void markFailed() {
        exitStatus = ExitStatus.FAILED;
    }

    /** Returns whether closing the client, or the JVM's shutdown, has signaled the work to stop. */
    public boolean isStopRequested() {
        return isAbandoned;
    }

    /** Returns whether this hold has seen a shutdown begin: that of the client, of the JVM or of a container. */
    public boolean hasShutdownBegun() {
        return engine.isClosed() || engine.containers.isAnyWaiting() || mayShutdownHaveInterrupted();
    }

    /**
     * Returns whether a shutdown may have interrupted the holder, which the holder's thread need not show any more.
     * During the JVM's exit, any hook may do so at any time, unless a container is known to be waiting for its tasks.
     */
    public boolean mayShutdownHaveInterrupted() {
        return isAbandoned
                || mayContainerHaveInterrupted()
                || ShutdownHook.hasShutdownBegun() && !engine.containers.isAnyWaiting();
    }

    /** Returns whether a container may have interrupted the acquiring thread. An asynchronous task has none. */
    public boolean mayContainerHaveInterrupted() {
        return holderThread != null && engine.containers.mayHaveInterruptedSince(containersMark);
    }

    /**
     * Handles the end of a block that a shutdown or this client has interrupted. Work that the block handed to another
     * thread may still be running, so it keeps its locks. Returns false if their lease no longer protects that work, and
     * the caller must release them.
     */
    public boolean keepForOtherThreads() {
        boolean isOpen = isOpen();
        if (isOpen) {
            keep("a shutdown has interrupted its block");
        }
        return isOpen;
    }

    /** Reports a loss, and warns that the locks are still renewed. An exit has its own report instead. */
    void keep(String cause) {
        if (hasPassedMaxHold()) {
            return; // That loss has been reported and logged, and the locks expire.
        }
        stopWork();
        if (!isKept && engine.isReal() && !ShutdownHook.hasShutdownBegun()) {
            var message = "renewing " + String.join(", ", names) + " until it is released or this process ends: "
                    + cause + ", and other threads may still be working under it. "
                    + "When the work has stopped, close its HeldLock, or use `leasehold force-release`";
            if (engine.containers.mayHaveInterruptedSince(containersMark)) {
                BackgroundLog.printToStderr("leasehold: " + message); // The container may have shut down the logging.
            } else {
                BackgroundLog.log(System.Logger.Level.WARNING, message, null);
            }
        }
        isKept = true;
    }

    /** Like {@code release(0)}, but later holds on the same locks wait for the release to finish. */
    public void releaseInBackground() {
        // Queue this before the release becomes visible, so that it precedes any hold started in reaction to the
        // release.
        engine.loop.run(driver::registerBackgroundRelease);
        release(0);
    }

    /** Cancels the wait, and wakes the waiting thread after {@link Engine#SHUTDOWN_ERROR_DELAY}. */
    void cancelForShutdown() {
        engine.loop.run(() -> {
            if (status.state() == State.WAITING) {
                suppressesResult = true;
                release(0); // A grant that arrives from now on is ignored.
                engine.runLater(Engine.SHUTDOWN_ERROR_DELAY, () -> settled.complete(null));
            } else {
                stopWork(); // It has just been granted.
            }
        });
    }

    /** Cancels the wait. This runs on the event loop, so that it cannot release a grant that arrives meanwhile. */
    void cancelForClose() {
        engine.loop.run(() -> {
            if (status.state() == State.WAITING) {
                abandonWait();
            } else {
                stopWork(); // It has just been granted.
            }
        });
    }

    public void expireAfter(long delay) {
        if (isHeld()) {
            timeLimit = Deadline.after(delay, engine.clock.now(), HoldStatus.TIME_LIMIT);
            driver.wake();
        }
    }

    /** Like {@link #expireAfter}, but never postpones the limit, and also applies after a stop signal. */
    public void expireAtLatestAfter(long delay) {
        timeLimit = timeLimit.limitedBy(Deadline.after(delay, engine.clock.now(), HoldStatus.TIME_LIMIT));
        driver.wake();
    }

    public void outliveClient() {
        outlivesClient = true;
    }

    boolean outlivesClient() {
        return outlivesClient;
    }

    /** Returns whether the locks belong to a task of {@code callAsync}, or to a block that a loss interrupts. */
    boolean hasTask() {
        return holderThread == null || interrupter.isArmed();
    }

    /** Applies a {@code lost} response without waiting for the next renewal. Must be called on the event loop. */
    public void lose(Fields response) {
        driver.lose(response);
    }

    /** Reports a loss to the holder, so that its work stops. The locks stay held until the holder closes them. */
    void stopWork() {
        stopWork(List.of(this));
    }

    /**
     * Marks all holds before it interrupts any thread. One interrupt unwinds all nested blocks of a thread, and a block
     * whose hold is not marked yet would release its locks.
     */
    static void stopWork(List<HoldHandle> holds) {
        var open = holds.stream().filter(HoldHandle::isOpen).toList();
        open.forEach(hold -> hold.isAbandoned = true);
        open.forEach(HoldHandle::reportLoss);
    }

    /** Cancels the wait. Only the event loop may call this once the hold has started, and only while it is waiting. */
    void abandonWait() {
        isAbandoned = true;
        release(0);
    }

    boolean isLockNeeded() {
        return isLockNeeded;
    }

    /** Returns the one deadline that applies, given that of the state machine. */
    Deadline effectiveDeadline(Deadline ofHold) {
        var passed = passedDeadline;
        return passed != null ? passed : ofHold.limitedBy(timeLimit);
    }

    /** Applies any expiry or release that other threads have flagged. Returns the current time. */
    long applyUserEvents(Hold hold) {
        var deadline = effectiveDeadline(hold.deadline());
        long now = engine.clock.now(); // Read last, so that it is not before a deadline that has passed.
        hold.expireIfDue(deadline, now);
        if (!isLockNeeded && releaseDelay > 0) {
            hold.releaseAfter(releaseDelay, now);
        } else if (!isLockNeeded) {
            hold.release(now);
        }
        hold.exitStatus = exitStatus; // Read after isLockNeeded, which is written last.
        return now;
    }

    void publish(HoldStatus newStatus, boolean confirmed) {
        if (grantedAt == Clock.NEVER && newStatus.state() == State.HELD) {
            grantedAt = engine.clock.now();
        }
        status = newStatus;
        isReleaseConfirmed = confirmed;
    }

    /** Wakes the threads that wait for the published status. */
    void wakeWaiters(boolean isFinished) {
        if (status.state() != State.WAITING && !suppressesResult) {
            settled.complete(null);
        }
        if (isFinished) {
            finished.countDown();
        }
    }

    void reportLoss() {
        if (!status().reason().equals(HoldStatus.TIME_LIMIT)) {
            interrupter.trigger();
        }
        engine.callbacks.execute(() -> loss.complete(status()));
    }
}
