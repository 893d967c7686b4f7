package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.lang.ref.WeakReference;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import leasehold.client.internal.common.BackgroundLog;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.HoldHandle;

/**
 * The result of {@link LockRequest#acquireAsync}.
 *
 * <p>An application can stop waiting in ways that this class cannot see, such as {@code anyOf} with a timer, and can
 * also read the future much later. The future therefore completes with its lock only once code waits for it or reads
 * it. If it is garbage-collected before that, no code can have learned of the grant, and the lock is released.
 */
class AcquireFuture extends CompletableFuture<HeldLock> {
    /** {@code allOf} and {@code anyOf} call no method of this class, so an undelivered lock polls for them. */
    private static final long POLL_MIN = MILLISECONDS.toNanos(1);

    private static final long POLL_MAX = MILLISECONDS.toNanos(200);

    /** The pending dependent stages, including that of {@link #start}, and the threads that wait for this future. */
    private final AtomicInteger receivers = new AtomicInteger();
    /** The dependent stages that completed first, for example by a timeout, and that the JDK still counts. */
    private final AtomicInteger skippedStages = new AtomicInteger();
    /** Completes when the lock is granted, or this future has completed without it. */
    private final CompletableFuture<Void> decided = new CompletableFuture<>();

    private final AtomicBoolean isDelivered = new AtomicBoolean();
    private volatile HeldLock granted;

    /** Must be called once, before the application gets this future. */
    AcquireFuture start(LockRequest request, HoldHandle handle, Engine engine) {
        whenComplete((lock, error) -> {
            decided.complete(null);
            if (lock == null || lock != granted) {
                handle.release(0);
            }
        });
        handle.settled().thenRunAsync(() -> onSettled(request, handle, engine), engine.callbacks);
        return this;
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        deliver();
        var stage = new CompletableFuture<U>();
        receivers.incrementAndGet();
        stage.whenComplete((value, error) -> {
            // The JDK has already removed some kinds of stage, such as that of applyToEither.
            int unexplained = Math.max(getNumberOfDependents() - receivers.decrementAndGet(), 0);
            skippedStages.updateAndGet(count -> Math.min(count + 1, unexplained));
        });
        return stage;
    }

    @Override
    public CompletableFuture<HeldLock> orTimeout(long timeout, TimeUnit unit) {
        return completeWith(new CompletableFuture<HeldLock>().orTimeout(timeout, unit));
    }

    @Override
    public CompletableFuture<HeldLock> completeOnTimeout(HeldLock value, long timeout, TimeUnit unit) {
        return completeWith(new CompletableFuture<HeldLock>().completeOnTimeout(value, timeout, unit));
    }

    @Override
    public HeldLock get() throws InterruptedException, ExecutionException {
        receivers.incrementAndGet();
        try {
            deliver();
            return super.get();
        } finally {
            receivers.decrementAndGet();
        }
    }

    @Override
    public HeldLock get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        receivers.incrementAndGet();
        try {
            deliver();
            return super.get(timeout, unit);
        } finally {
            receivers.decrementAndGet();
        }
    }

    @Override
    public HeldLock join() {
        receivers.incrementAndGet();
        try {
            deliver();
            return super.join();
        } finally {
            receivers.decrementAndGet();
        }
    }

    @Override
    public HeldLock getNow(HeldLock valueIfAbsent) {
        deliver();
        return super.getNow(valueIfAbsent);
    }

    /** Overrides the method of Java 19 and later. {@link AcquireFutures} overrides {@code state}. */
    public HeldLock resultNow() {
        if (!isDone() || isCompletedExceptionally()) {
            throw new IllegalStateException("the acquire has not completed with a result");
        }
        return join();
    }

    @Override
    public boolean isDone() {
        deliver();
        return super.isDone();
    }

    /** Another future calls this method before it combines itself with this one. */
    @Override
    public CompletableFuture<HeldLock> toCompletableFuture() {
        deliver();
        return this;
    }

    @Override
    public CompletionStage<HeldLock> minimalCompletionStage() {
        deliver();
        return super.minimalCompletionStage();
    }

    /** Replaces the inherited timeouts, whose own dependent stage would count as the application's. */
    private CompletableFuture<HeldLock> completeWith(CompletableFuture<HeldLock> timer) {
        timer.handle((value, timeout) ->
                decided.isDone() || (timeout == null ? complete(value) : completeExceptionally(timeout)));
        decided.thenRun(() -> timer.complete(null));
        return this;
    }

    private void onSettled(LockRequest request, HoldHandle handle, Engine engine) {
        try {
            granted = request.toHeldLock(handle);
        } catch (LeaseholdException error) {
            completeExceptionally(error);
            return;
        }
        decided.complete(null);
        deliverOnDemand(new WeakReference<>(this), isDelivered, handle, engine, POLL_MIN);
    }

    void deliver() {
        var lock = granted;
        if (lock != null) {
            isDelivered.set(true);
            complete(lock);
        }
    }

    /** Only the number of dependents shows {@code allOf} and {@code anyOf}. One of them is the stage of {@link #start}. */
    private boolean hasReceiver() {
        return super.isDone() || receivers.get() > 1 || getNumberOfDependents() > skippedStages.get() + 1;
    }

    /** Static, because the poll must not keep the future reachable. */
    private static void deliverOnDemand(
            WeakReference<AcquireFuture> reference,
            AtomicBoolean isDelivered,
            HoldHandle handle,
            Engine engine,
            long delay) {
        var future = reference.get();
        if (future == null) {
            if (!isDelivered.get()) {
                BackgroundLog.log(
                        System.Logger.Level.WARNING,
                        "releasing " + String.join(", ", handle.names())
                                + ": the future of acquireAsync was dropped before it was read. "
                                + "To hold the lock, keep or read the future; to stop waiting, cancel it",
                        null);
                handle.release(0);
            }
        } else if (future.hasReceiver() || !handle.isHeld()) {
            future.deliver();
        } else {
            long next = Math.min(2 * delay, POLL_MAX);
            engine.runLater(delay, () -> deliverOnDemand(reference, isDelivered, handle, engine, next));
        }
    }
}
