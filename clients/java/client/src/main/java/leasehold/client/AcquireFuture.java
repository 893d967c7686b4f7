package leasehold.client;

import java.lang.ref.WeakReference;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import leasehold.client.internal.hold.HoldHandle;

/**
 * The result of {@link LockRequest#acquireAsync}.
 *
 * <p>The JDK skips the action of a dependent stage that is already complete, for example after a timeout. If that
 * applies to all stages, no code receives the lock. The application may still read this future later, so only the
 * garbage collector can prove that the lock is unused. A lock that any code has received is never released that way.
 */
final class AcquireFuture extends CompletableFuture<HeldLock> {
    /** Counts the reads of this future, and its dependent stages that have not been skipped. */
    private final AtomicLong receivers = new AtomicLong();

    private final AtomicInteger skippedStages = new AtomicInteger();
    /** Completes after this future. */
    private final CompletableFuture<HeldLock> ended;

    private volatile HeldLock granted;

    AcquireFuture(LockRequest request, HoldHandle handle, Executor callbacks) {
        ended = whenComplete((lock, error) -> {
            if (lock == null || lock != granted) {
                handle.release(0);
            }
        });
        receivers.set(0);
        handle.settled().thenRunAsync(() -> deliver(request, handle), callbacks);
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        receivers.incrementAndGet();
        var stage = new CompletableFuture<U>();
        stage.whenComplete((value, error) -> {
            if (!super.isDone()) {
                receivers.decrementAndGet();
                skippedStages.incrementAndGet();
            }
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
        return super.get();
    }

    @Override
    public HeldLock get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        receivers.incrementAndGet();
        return super.get(timeout, unit);
    }

    @Override
    public HeldLock join() {
        receivers.incrementAndGet();
        return super.join();
    }

    @Override
    public HeldLock getNow(HeldLock valueIfAbsent) {
        receivers.incrementAndGet();
        return super.getNow(valueIfAbsent);
    }

    @Override
    public boolean isDone() {
        receivers.incrementAndGet();
        return super.isDone();
    }

    /** Another future calls this method before it combines itself with this one. */
    @Override
    public CompletableFuture<HeldLock> toCompletableFuture() {
        receivers.incrementAndGet();
        return this;
    }

    @Override
    public CompletionStage<HeldLock> minimalCompletionStage() {
        receivers.incrementAndGet();
        return super.minimalCompletionStage();
    }

    /** Replaces the inherited timeouts, whose own dependent stage would count as the application's. */
    private CompletableFuture<HeldLock> completeWith(CompletableFuture<HeldLock> timer) {
        timer.handle((value, timeout) -> timeout == null ? complete(value) : completeExceptionally(timeout));
        ended.whenComplete((lock, error) -> timer.complete(null));
        return this;
    }

    private void deliver(LockRequest request, HoldHandle handle) {
        try {
            granted = request.toHeldLock(handle);
        } catch (LeaseholdException error) {
            completeExceptionally(error);
            return;
        }
        // Any dependent besides `ended` and the skipped stages is a receiver. This includes allOf and anyOf, which call
        // no method of this class.
        int skipped = skippedStages.get();
        if (skipped > 0 && getNumberOfDependents() <= skipped + 1) {
            abandonIfUnused(handle, new WeakReference<>(granted), receivers);
        }
        complete(granted);
    }

    /** Static, because the condition must not keep this future reachable. */
    private static void abandonIfUnused(HoldHandle handle, WeakReference<HeldLock> lock, AtomicLong receivers) {
        handle.abandonWhen(() -> lock.refersTo(null) && receivers.get() == 0);
    }
}
