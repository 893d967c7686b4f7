package leasehold.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import leasehold.client.internal.hold.HoldHandle;

/**
 * The result of {@link HeldLock#loss}, or a stage that depends on it. A thread that polls it, or waits with a timeout,
 * works in between, so it uses the lock.
 */
final class LossFuture<T> extends CompletableFuture<T> {
    private final HoldHandle handle;

    LossFuture(HoldHandle handle) {
        this.handle = handle;
    }

    @Override
    public boolean isDone() {
        handle.recordUse();
        return super.isDone();
    }

    @Override
    public T getNow(T valueIfAbsent) {
        handle.recordUse();
        return super.getNow(valueIfAbsent);
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        handle.recordUse();
        return super.get(timeout, unit);
    }

    @Override
    public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
        return completeWith(new CompletableFuture<T>().orTimeout(timeout, unit));
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long timeout, TimeUnit unit) {
        return completeWith(new CompletableFuture<T>().completeOnTimeout(value, timeout, unit));
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        return new LossFuture<>(handle);
    }

    /** The inherited timeouts call {@link #isDone} on the JDK's timer thread, which would become a user. */
    private CompletableFuture<T> completeWith(CompletableFuture<T> timer) {
        handle.recordUse();
        timer.handle((value, timeout) -> timeout == null ? complete(value) : completeExceptionally(timeout));
        whenComplete((value, error) -> timer.complete(null));
        return this;
    }
}
