package leasehold.client;

import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.Hold;
import leasehold.client.internal.hold.HoldHandle;
import leasehold.client.internal.hold.TaskOutcomes;
import leasehold.client.internal.selection.Constants;

/**
 * A held lock, or several locks that were acquired together. The lock is renewed in the background until it is closed
 * or lost.
 *
 * <p>The lock is not bound to a thread: any thread can use and close it.
 */
public final class HeldLock implements AutoCloseable {
    /** The default of {@code ttl-max}. The delay is sent as a TTL, and a rejected one would not keep the lock. */
    private static final long CLOSE_DELAY_MAX = Duration.ofDays(1).toNanos();

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    static {
        TaskOutcomes.setAccessors(
                (lock, error) -> ((HeldLock) lock).recordOutcome(error),
                lock -> ((HeldLock) lock).mayBlockBeInterrupted());
    }

    private final Engine engine;
    private final HoldHandle handle;
    private final Map<String, Long> tokens = new LinkedHashMap<>();
    private final AtomicBoolean isClosed;
    /** Whether an exception has already been thrown, so that {@link #close} need not report the loss. */
    private volatile boolean isLossReported;
    /** The thread on which an interrupt has made the task throw, until the {@link #close} that follows. Otherwise null. */
    private volatile Thread interruptedTaskThread;
    /** If false, {@link #close} cannot distinguish a block that has returned from one that has thrown. */
    private volatile boolean isTaskOutcomeKnown;

    HeldLock(Engine engine, HoldHandle handle) {
        this.engine = engine;
        this.handle = handle;
        isClosed = new AtomicBoolean();
        var granted = handle.status().tokens();
        for (int i = 0; i < granted.size(); i++) {
            tokens.put(handle.names().get(i), Long.parseUnsignedLong(granted.get(i)));
        }
    }

    private HeldLock(HeldLock whole, List<String> names) {
        engine = whole.engine;
        handle = whole.handle;
        isClosed = whole.isClosed;
        names.forEach(name -> tokens.put(name, whole.tokens.get(name)));
    }

    /** Returns a view that has the tokens of only some of the locks. */
    HeldLock part(List<String> names) {
        return new HeldLock(this, names);
    }

    /**
     * Returns the fencing token, a number that increases with each holder of the lock. A process can be paused and lose
     * the lock without noticing. Send the token with each read and write, and have the storage reject any token
     * lower than the highest it has seen.
     */
    public long token() {
        return tokens.values().iterator().next();
    }

    /** Returns the fencing tokens, keyed by lock name. */
    public Map<String, Long> tokens() {
        return Collections.unmodifiableMap(tokens);
    }

    /**
     * Returns the number of this semaphore permit, from 0 to the limit minus 1. No other holder has the same slot. It
     * is empty unless the (first) lock is exactly one permit. If the cluster stores a limit for the lock, the number
     * can exceed the limit in the request.
     */
    public OptionalInt slot() {
        return slot(tokens.keySet().iterator().next());
    }

    /** Like {@link #slot()}, for one of several locks that were acquired together. */
    public OptionalInt slot(String name) {
        return grantOf(name).slot();
    }

    /**
     * Returns one {@linkplain #slot() slot} for each permit, in ascending order. The list is empty unless the (first)
     * lock is up to 256 permits.
     */
    public List<Integer> slots() {
        return slots(tokens.keySet().iterator().next());
    }

    /** Like {@link #slots()}, for one of several locks that were acquired together. */
    public List<Integer> slots(String name) {
        return grantOf(name).slots();
    }

    private Fields grantOf(String name) {
        int index = handle.names().indexOf(name);
        if (index < 0) {
            throw new IllegalArgumentException("\"" + name + "\" is not one of the acquired locks: " + this);
        }
        return handle.status().grant().objects("locks").get(index);
    }

    /** Returns whether the lock is currently held. This only reads the clock, so it is cheap to call. */
    public boolean isHeld() {
        return handle.isHeld();
    }

    /** Throws a {@link LockLostException} unless the lock is currently held. Call this method before each write. */
    public void check() {
        if (!isHeld()) {
            throw lossException();
        }
    }

    /** Returns the time until the lock expires if it is not renewed again, or its maximum hold has passed. */
    public Duration remaining() {
        return Duration.ofNanos(handle.remaining());
    }

    /**
     * Returns a future that completes when the lock is lost. The future never completes if the lock is closed first.
     * Dependent actions run on one of the client's threads, and may block.
     */
    public CompletableFuture<Loss> loss() {
        var loss = new CompletableFuture<Loss>();
        handle.loss()
                .thenAcceptAsync(status -> loss.complete(Outcomes.toLoss(handle.names(), status)), engine.callbacks);
        return loss;
    }

    /** Registers an action to run on one of the client's threads when the lock is lost. */
    public HeldLock onLoss(Consumer<Loss> action) {
        loss().thenAccept(action).exceptionally(error -> {
            LOGGER.log(System.Logger.Level.ERROR, "the callback for a lost lock threw an exception", error);
            return null;
        });
        return this;
    }

    /**
     * Arranges for the calling thread to be interrupted if the lock is lost before it is closed. A blocking call in
     * that thread then throws an {@link InterruptedException}.
     *
     * <p>{@link Locks#close} and JVM shutdown interrupt the thread, too. A try-with-resources statement does not pass on
     * its exception, so the thread's next {@link #close} counts as the end of an interrupted block if a shutdown or the
     * maximum hold may have interrupted it. That call keeps the lock, because other threads may still be doing the
     * block's work. To release it, close it again once the work has stopped.
     */
    public HeldLock interruptOnLoss() {
        handle.interrupter.arm(Thread.currentThread());
        return this;
    }

    /**
     * Limits how much longer the lock is held, so that hung work cannot keep it forever. At the limit, this client
     * releases the lock and reports it as expired, without interrupting any thread. Another call replaces the limit.
     *
     * @see LockRequest#maxHold
     */
    public HeldLock expireAfter(Duration limit) {
        handle.expireAfter(Clock.clampedNanos(limit));
        return this;
    }

    /**
     * Lets the acquiring thread finish its work if another thread calls {@link Locks#close}: no loss is reported, and
     * the thread is not interrupted.
     */
    public HeldLock outliveClient() {
        handle.outliveClient();
        return this;
    }

    /**
     * Releases the lock, unless the calling thread is leaving an {@linkplain #interruptOnLoss interrupted} block. This
     * also works after {@link Locks#close}.
     *
     * <p>Waits up to 3 s for a node to confirm the release, and then logs a warning and keeps retrying in the
     * background.
     *
     * <p>The lock's history shows an unknown outcome unless the lock was lost, because a try-with-resources statement
     * does not pass on its exception. To record a success or a failure, use {@link LockRequest#run}.
     *
     * @throws LockLostException if the lock was already lost, unless {@link #check} has reported the loss
     */
    @Override
    public void close() {
        close(Duration.ZERO);
    }

    /**
     * Releases the lock without waiting for a response, and without reporting a loss. A later {@link #close} does
     * nothing.
     *
     * <p>This client's next request for any of these locks is sent after the release. {@link Locks#close} and JVM
     * shutdown wait up to 3 s for pending releases.
     */
    public void releaseInBackground() {
        if (isClosed.compareAndSet(false, true)) {
            handle.interrupter.disarm();
            handle.releaseInBackground();
        }
    }

    /**
     * Closes this object, but keeps the lock held in the cluster for the given delay (at most one day), even if this
     * process exits. The cluster never shortens a lease, so if the process exits during the delay, the lock also stays
     * held for the rest of its TTL.
     *
     * <p>This method does not block. Call it after a scheduled job has succeeded: unlike a minimum hold, that lets
     * another host retry a job that failed.
     *
     * @throws LockLostException if the lock was already lost, unless {@link #check} has reported the loss
     * @see LockRequest#minHold
     */
    public void closeAfter(Duration delay) {
        close(delay);
    }

    /** Prepares for a task of the current thread, whose exception {@link #closeAfterFailure} will receive. */
    HeldLock beginTask() {
        isTaskOutcomeKnown = true;
        return interruptOnLoss();
    }

    /** Closes the lock after the task holding it has returned. */
    void closeAfterSuccess() {
        handle.markSucceeded();
        close();
    }

    /**
     * Closes the lock after the task holding it has thrown. If the lock was lost, throws a {@link LockLostException}
     * with the task's exception as its cause. {@code isCancelled} means that the caller has cancelled the task.
     */
    void closeAfterFailure(Throwable error, boolean isCancelled) {
        recordFailure(error, isCancelled);
        if (error instanceof LockLostException || error instanceof Error) {
            isLossReported = true;
        }
        try {
            close();
        } catch (LockLostException lost) {
            lost.initCause(error);
            throw lost;
        }
    }

    /** Records the task's exception, or null if it has returned. */
    private void recordOutcome(Throwable error) {
        if (error == null) {
            handle.markSucceeded();
        } else {
            recordFailure(error, false);
        }
    }

    private void recordFailure(Throwable error, boolean isCancelled) {
        if (!Cancellations.isCancellation(error, isCancelled || handle.isStopRequested())) {
            handle.markFailed();
        }
        // Code may translate an interrupt into an exception without a cause, and may or may not restore the flag. After
        // the interrupt of the client or of a container, every exception therefore counts.
        boolean wasInterrupted = isInterruptedByClient() || handle.mayContainerHaveInterrupted();
        boolean showsInterrupt = Cancellations.isCancellation(error, true)
                || Thread.currentThread().isInterrupted();
        // The task may end before this lock is signaled: by a nested block's check, or by another shutdown's interrupt.
        if (wasInterrupted || showsInterrupt && handle.hasShutdownBegun()) {
            interruptedTaskThread = Thread.currentThread();
        }
    }

    /** This lock's interrupt need not have been sent yet: that of a nested block's lock ends this block, too. */
    private boolean isInterruptedByClient() {
        return handle.interrupter.isArmedForCurrentThread() && (handle.isStopRequested() || handle.hasPassedMaxHold());
    }

    /** Returns whether the current thread's block counts as interrupted, if its outcome is unknown. */
    private boolean mayBlockBeInterrupted() {
        if (!handle.interrupter.isArmedForCurrentThread()) {
            return false;
        }
        return isInterruptedByClient()
                || handle.mayShutdownHaveInterrupted()
                || Thread.currentThread().isInterrupted() && handle.hasShutdownBegun();
    }

    /** Returns, only once, whether the current thread is leaving a block that a shutdown or the client has interrupted. */
    private boolean takeInterrupt() {
        if (interruptedTaskThread == Thread.currentThread()) {
            interruptedTaskThread = null;
            return true;
        }
        return !isTaskOutcomeKnown && mayBlockBeInterrupted();
    }

    private void close(Duration delay) {
        boolean isInterrupted = takeInterrupt() && delay.compareTo(Duration.ZERO) <= 0;
        handle.interrupter.disarm();
        if (isInterrupted && handle.keepForOtherThreads()) {
            if (!isLossReported) {
                throw lossException();
            }
            return;
        }
        if (!isClosed.compareAndSet(false, true)) {
            return;
        }
        handle.release(Math.min(Clock.clampedNanos(delay), CLOSE_DELAY_MAX));
        if (handle.status().state() != Hold.State.LOST && !handle.awaitFinished(Constants.RELEASE_WAIT)) {
            LOGGER.log(
                    System.Logger.Level.WARNING,
                    "no node has confirmed the release of " + this + ": retrying in the background");
        }
        if (handle.status().state() == Hold.State.LOST && !isLossReported) {
            throw lossException();
        }
    }

    private LockLostException lossException() {
        isLossReported = true;
        return new LockLostException(Outcomes.toLoss(handle.names(), handle.status()));
    }

    /** Returns the comma-separated lock names. */
    @Override
    public String toString() {
        return String.join(", ", handle.names());
    }
}
