package leasehold.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.hold.HoldHandle;

/**
 * The result of {@link LockRequest#acquireAsync}. It waits for the lock only while application code can receive it.
 *
 * <p>The JDK skips the action of a dependent stage that has already been completed, for example by a timeout. Once that
 * applies to all dependent stages, this future leaves the queue. The application may still have a reference to it, so
 * it stays incomplete, and queues again if it is read or gets another dependent stage.
 */
final class AcquireFuture extends CompletableFuture<HeldLock> {
    private final LockRequest request;
    private final Executor callbacks;
    /** Completes after this future. */
    private final CompletableFuture<HeldLock> ended;

    /** Guards the fields below. Application code never runs while it is locked. */
    private final Object mutex = new Object();
    /** Null while the request is withdrawn. */
    private HoldHandle hold;

    private HeldLock delivered;
    private int stageCount;
    /** The application's dependent stages that are still incomplete. */
    private int incompleteStageCount;
    /** Whether the application can receive the lock without a dependent stage. */
    private boolean isPinned;

    AcquireFuture(LockRequest request, Executor callbacks) {
        this.request = request;
        this.callbacks = callbacks;
        synchronized (mutex) {
            start();
            ended = whenComplete((lock, error) -> withdrawUnlessDelivered(lock));
            incompleteStageCount = 0;
        }
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        synchronized (mutex) {
            stageCount++;
            incompleteStageCount++;
            resume();
        }
        var stage = new CompletableFuture<U>();
        stage.whenComplete((value, error) -> onStageCompleted());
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
        pin();
        return super.get();
    }

    @Override
    public HeldLock get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        pin();
        return super.get(timeout, unit);
    }

    @Override
    public HeldLock join() {
        pin();
        return super.join();
    }

    @Override
    public HeldLock getNow(HeldLock valueIfAbsent) {
        pin();
        return super.getNow(valueIfAbsent);
    }

    @Override
    public boolean isDone() {
        pin();
        return super.isDone();
    }

    /** Another future calls this method before it combines itself with this one. */
    @Override
    public CompletableFuture<HeldLock> toCompletableFuture() {
        pin();
        return this;
    }

    @Override
    public CompletionStage<HeldLock> minimalCompletionStage() {
        pin();
        return super.minimalCompletionStage();
    }

    /** Replaces the inherited timeouts, whose own dependent stage would count as the application's. */
    private CompletableFuture<HeldLock> completeWith(CompletableFuture<HeldLock> timer) {
        timer.handle((value, timeout) -> timeout == null ? complete(value) : completeExceptionally(timeout));
        ended.whenComplete((lock, error) -> timer.complete(null));
        return this;
    }

    private void pin() {
        synchronized (mutex) {
            isPinned = true;
            resume();
        }
    }

    private void onStageCompleted() {
        synchronized (mutex) {
            // allOf and anyOf add dependents without calling any method of this class.
            if (--incompleteStageCount == 0 && !isPinned && getNumberOfDependents() <= stageCount) {
                withdraw();
            }
        }
    }

    private void withdrawUnlessDelivered(HeldLock result) {
        synchronized (mutex) {
            if (result == null || result != delivered) {
                withdraw();
            }
        }
    }

    private void deliver(HoldHandle settled) {
        try {
            HeldLock lock;
            synchronized (mutex) {
                if (settled != hold) {
                    return;
                }
                isPinned = true;
                lock = request.toHeldLock(settled);
                delivered = lock;
            }
            if (!complete(lock)) {
                settled.release(0);
            }
        } catch (LeaseholdException error) {
            completeExceptionally(error);
        }
    }

    // The methods below require the mutex.

    private void start() {
        var started = request.startHold(Clock.NEVER, null);
        hold = started;
        started.settled().thenRunAsync(() -> deliver(started), callbacks);
    }

    private void resume() {
        if (hold == null && !super.isDone()) {
            try {
                start();
            } catch (IllegalStateException closed) {
                callbacks.execute(() -> completeExceptionally(closed));
            }
        }
    }

    private void withdraw() {
        if (hold != null) {
            hold.release(0);
            hold = null;
        }
    }
}
