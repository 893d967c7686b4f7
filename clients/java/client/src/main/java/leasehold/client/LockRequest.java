package leasehold.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.stream.IntStream;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.Hold;
import leasehold.client.internal.hold.HoldHandle;
import leasehold.client.internal.hold.Settings;

/**
 * A request for one or more locks, which are acquired together or not at all. Requests are immutable and reusable: each
 * configuration method returns a new request.
 */
public final class LockRequest {
    /** A task that runs while a lock is held, and returns no result. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        void run(HeldLock lock) throws E;
    }

    /** A task that runs while a lock is held, and returns a result. */
    @FunctionalInterface
    public interface Task<T, E extends Exception> {
        T call(HeldLock lock) throws E;
    }

    private static final String ACTOR = "actor";
    private static final int PRIORITY_MAX = 1_000;

    private final Engine engine;
    private final Map<Thread, List<ReentrantClusterLock.Entry>> reentrantHolds;
    private final List<String> names;
    private final List<Object> locks;
    private final Map<String, Object> options;
    private final Duration ttl;
    private final long maxHold;

    LockRequest(Engine engine) {
        this(engine, new ConcurrentHashMap<>(), List.of(), List.of(), Map.of(), engine.settings.ttl(), Clock.NEVER);
    }

    private LockRequest(
            Engine engine,
            Map<Thread, List<ReentrantClusterLock.Entry>> reentrantHolds,
            List<String> names,
            List<Object> locks,
            Map<String, Object> options,
            Duration ttl,
            long maxHold) {
        this.engine = engine;
        this.reentrantHolds = reentrantHolds;
        this.names = names;
        this.locks = locks;
        this.options = options;
        this.ttl = ttl;
        this.maxHold = maxHold;
    }

    /** Adds an exclusive lock, which has one holder at a time. */
    public LockRequest exclusive(String name) {
        return withLock(name, name);
    }

    /** Adds a shared lock, which can have several holders at a time. */
    public LockRequest shared(String name) {
        return withLock(name, sharedLock(name));
    }

    /**
     * Adds permits of a semaphore, whose holders can have at most {@code limit} permits in total. If the cluster stores
     * a limit for the lock, that one applies instead.
     */
    public LockRequest permits(String name, int permits, int limit) {
        return withLock(name, Map.of("name", name, "permits", permits, "limit", limit));
    }

    /**
     * Sets how long the lock stays held after a crash, a pause or a loss of connectivity. Acquiring throws a
     * {@link RequestRejectedException} if that exceeds the cluster's {@code ttl-max}, 24 h by default.
     */
    public LockRequest ttl(Duration value) {
        return new LockRequest(engine, reentrantHolds, names, locks, options, Settings.validateTtl(value), maxHold);
    }

    /** Returns how long the lock stays held after a crash, a pause or a loss of connectivity. */
    public Duration ttl() {
        return ttl;
    }

    /**
     * Queues the request ahead of all waiters with a lower priority. It ranges from -1,000 to 1,000, and the default is
     * 0. It never displaces a holder, and waiters with a lower priority can starve.
     */
    public LockRequest priority(int priority) {
        if (priority < -PRIORITY_MAX || priority > PRIORITY_MAX) {
            throw new IllegalArgumentException(
                    "the priority must be between " + -PRIORITY_MAX + " and " + PRIORITY_MAX + ", not " + priority);
        }
        return priority == 0 ? withoutOption(Hold.PRIORITY) : withOption(Hold.PRIORITY, (long) priority);
    }

    /** Sets the holder name that other clients see. */
    public LockRequest owner(String owner) {
        return withOption("owner", owner);
    }

    /** Sets free-form text that other clients see along with the owner. */
    public LockRequest metadata(String metadata) {
        return withOption("metadata", metadata);
    }

    /** Publishes a value of at most 4 KiB with the grant, such as a leader's address. See {@link Locks#leader}. */
    public LockRequest value(String value) {
        return value.isEmpty() ? withoutOption("value") : withOption("value", value);
    }

    /**
     * Keeps the lock unavailable to everyone for at least this long after the grant, even if it is released earlier or
     * this process crashes. Releasing does not wait for it.
     *
     * <p>Acquiring throws a {@link RequestRejectedException} if the minimum exceeds the cluster's {@code ttl-max}.
     */
    public LockRequest minHold(Duration minimum) {
        if (minimum.isNegative()) {
            throw new IllegalArgumentException("the minimum hold must be zero or positive, not " + minimum);
        }
        long roundedUpMs = (Clock.clampedNanos(minimum) + 999_999) / 1_000_000;
        return minimum.isZero() ? withoutOption(Hold.MIN_HOLD) : withOption(Hold.MIN_HOLD, roundedUpMs);
    }

    /**
     * Keeps work that hangs from holding the lock forever. That long after the grant, the lock is lost with the reason
     * {@link Loss.Reason#MAX_HOLD}, and renewals stop. The work may still be running, so the lock is free only once it
     * is closed, or within one TTL. The default is zero, for no maximum.
     */
    public LockRequest maxHold(Duration maximum) {
        if (maximum.isNegative()) {
            throw new IllegalArgumentException("the maximum hold must be zero or positive, not " + maximum);
        }
        long nanos = maximum.isZero() ? Clock.NEVER : Clock.clampedNanos(maximum);
        return new LockRequest(engine, reentrantHolds, names, locks, options, ttl, nanos);
    }

    /** Sets how long the lock cannot be acquired after it is lost, which gives the previous holder time to notice. */
    public LockRequest lockDelay(Duration delay) {
        return withOption("lock_delay_ms", delay.toMillis());
    }

    /**
     * Enables deadlock detection by naming the requesting thread or task, which must wait for one lock at a time. If
     * actors deadlock, one of them gets a {@link LockNotAcquiredException} whose message shows the cycle.
     */
    public LockRequest actor(String name) {
        return withOption(ACTOR, name);
    }

    /** Returns a reentrant lock that acquires with this request. */
    public ReentrantClusterLock reentrantLock() {
        return new ReentrantClusterLock(this, reentrantHolds);
    }

    /**
     * Acquires the lock, runs the work on the calling thread, and releases the lock. The thread is interrupted if the
     * lock is lost.
     *
     * <p>The lock's history shows a success if the work returns, and a failure if it throws or the lock is lost. Work
     * that is interrupted, or that throws because the client is closing, has an unknown outcome.
     *
     * <p>{@link Locks#close} and JVM shutdown interrupt the thread, too. Work that then returns releases the lock at
     * once. Work that then throws any exception keeps the lock, because other threads may still be doing its work. The
     * lock is then renewed until its {@link HeldLock} is closed or the process ends. After the interrupt of a
     * {@linkplain #maxHold maximum hold}, such work leaves the lock to expire.
     *
     * @throws LockLostException if the lock was lost before the work finished; any exception from the work is the cause
     * @throws InterruptedException if the thread is interrupted for another reason
     */
    public <E extends Exception> void run(Work<E> work) throws E, InterruptedException {
        call(lock -> {
            work.run(lock);
            return null;
        });
    }

    /** Like {@link #run}, but returns the task's result. */
    public <T, E extends Exception> T call(Task<T, E> task) throws E, InterruptedException {
        var lock = acquire().beginTask();
        T result;
        try {
            result = task.call(lock);
        } catch (Throwable error) {
            lock.closeAfterFailure(error, false);
            throw error;
        }
        lock.closeAfterSuccess();
        return result;
    }

    /**
     * Blocks until the lock is acquired.
     *
     * @throws InterruptedException if the thread is interrupted, which removes the request from the queue
     * @throws ClusterUnavailableException if no node responds for 10 s
     */
    public HeldLock acquire() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        var handle = startHold(Clock.NEVER, Thread.currentThread());
        handle.await();
        return toHeldLock(handle);
    }

    /** Like {@link #acquire}, but keeps waiting if the thread is interrupted. */
    public HeldLock acquireUninterruptibly() {
        var handle = startHold(Clock.NEVER, Thread.currentThread());
        handle.settled().join();
        return toHeldLock(handle);
    }

    /**
     * Acquires the lock asynchronously, starts the task on one of the client's threads, and releases the lock when the
     * task's stage completes. The returned future then completes like that stage, or with a {@link LockLostException}.
     *
     * <p>If the returned future is cancelled or times out, the request leaves the queue. A task that has already
     * started keeps the lock until it ends, even after {@link Locks#close}, and should stop on {@link HeldLock#loss}.
     * Put a timeout on the returned future itself: on a later stage, it neither ends the wait nor prevents the task.
     *
     * <p>After {@link Locks#close} or JVM shutdown has signaled the loss, a stage that is cancelled, or fails with that
     * loss, keeps the lock until its {@link HeldLock} is closed or the process ends.
     */
    public <T> CompletableFuture<T> callAsync(Function<HeldLock, ? extends CompletionStage<T>> task) {
        Objects.requireNonNull(task, "task");
        var result = new CompletableFuture<T>();
        var handle = startHold(Clock.NEVER, null);
        // Whichever comes first owns the hold: the task, or a caller that completes the result.
        var isClaimed = new AtomicBoolean();
        result.whenComplete((value, error) -> {
            if (isClaimed.compareAndSet(false, true)) {
                handle.release(0);
            }
        });
        Runnable start = () -> {
            if (!result.isDone() && isClaimed.compareAndSet(false, true)) {
                startTask(handle, task, result);
            }
        };
        handle.settled().thenRunAsync(start, engine.callbacks);
        return result;
    }

    /**
     * Acquires the lock if it is free, without queueing.
     *
     * @throws ClusterUnavailableException if no node responds within 3 s
     */
    public Attempt tryAcquire() {
        var handle = startHold(0, Thread.currentThread());
        handle.settled().join();
        return toAttempt(handle);
    }

    /**
     * Waits up to {@code timeout} for the lock. A free lock is acquired no matter how short the timeout is.
     *
     * @throws InterruptedException if the thread is interrupted, which removes the request from the queue
     * @throws ClusterUnavailableException if no node responds within the timeout (a slow node gets at least 3 s), or if
     *     no node responds for 10 s
     */
    public Attempt tryAcquire(Duration timeout) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        var handle = startHold(Clock.clampedNanos(timeout), Thread.currentThread());
        handle.await();
        return toAttempt(handle);
    }

    List<String> names() {
        return names;
    }

    /** Returns whether a holder of this request's locks has everything that {@code inner} requests. */
    boolean covers(LockRequest inner) {
        return !inner.locks.isEmpty()
                && IntStream.range(0, inner.locks.size()).allMatch(index -> {
                    var name = inner.names.get(index);
                    var lock = inner.locks.get(index);
                    return locks.contains(lock) || locks.contains(name) && lock.equals(sharedLock(name));
                });
    }

    /** Returns a lock that this request and {@code other} cannot have at the same time. */
    Optional<String> conflictWith(LockRequest other) {
        return names.stream()
                .filter(name -> other.names.contains(name) && (locks.contains(name) || other.locks.contains(name)))
                .findFirst();
    }

    long minHoldMs() {
        return (Long) options.getOrDefault(Hold.MIN_HOLD, 0L);
    }

    long maxHoldNanos() {
        return maxHold;
    }

    private <T> void startTask(
            HoldHandle handle, Function<HeldLock, ? extends CompletionStage<T>> task, CompletableFuture<T> result) {
        HeldLock lock;
        try {
            lock = toHeldLock(handle);
            lock.check();
        } catch (LeaseholdException error) {
            handle.release(0); // No work has begun, so even a shutdown need not keep the lock.
            result.completeExceptionally(error);
            return;
        }
        CompletableFuture.completedFuture(lock)
                .thenCompose(task)
                .whenCompleteAsync((value, failure) -> finishTask(lock, value, failure, result), engine.callbacks);
    }

    private static <T> void finishTask(HeldLock lock, T value, Throwable failure, CompletableFuture<T> result) {
        try {
            if (failure == null) {
                lock.closeAfterSuccess();
                result.complete(value);
            } else {
                var cause = failure instanceof CompletionException && failure.getCause() != null
                        ? failure.getCause()
                        : failure;
                lock.closeAfterFailure(cause, result.isCancelled());
                result.completeExceptionally(cause);
            }
        } catch (LockLostException lost) {
            result.completeExceptionally(lost);
        }
    }

    private static Object sharedLock(String name) {
        return Map.of("name", name, "mode", "shared");
    }

    private LockRequest withLock(String name, Object lock) {
        Objects.requireNonNull(name, "name");
        return new LockRequest(engine, reentrantHolds, append(names, name), append(locks, lock), options, ttl, maxHold);
    }

    private LockRequest withOption(String option, Comparable<?> value) {
        var copy = new LinkedHashMap<>(options);
        copy.put(option, Objects.requireNonNull(value, option));
        return new LockRequest(engine, reentrantHolds, names, locks, copy, ttl, maxHold);
    }

    private LockRequest withoutOption(String option) {
        var copy = new LinkedHashMap<>(options);
        copy.remove(option);
        return new LockRequest(engine, reentrantHolds, names, locks, copy, ttl, maxHold);
    }

    private static <T> List<T> append(List<T> list, T item) {
        if (list.isEmpty()) {
            return List.of(item);
        }
        var copy = new ArrayList<>(list);
        copy.add(item);
        return List.copyOf(copy);
    }

    private HoldHandle startHold(long timeout, Thread holderThread) {
        if (names.isEmpty()) {
            throw new IllegalStateException("at least one lock name is required");
        }
        var fields = new LinkedHashMap<String, Object>();
        fields.put("locks", locks);
        fields.put("owner", engine.settings.owner());
        if (!engine.settings.namespace().isEmpty()) {
            fields.put("namespace", engine.settings.namespace());
        }
        fields.putAll(options);
        long ttlNanos = Clock.clampedNanos(ttl);
        if (!(options.get(ACTOR) instanceof String actor)) {
            return new HoldHandle(engine, fields, names, ttlNanos, timeout, maxHold, holderThread);
        }
        return engine.actors.startHold(actor, client -> {
            fields.put("client", client);
            return new HoldHandle(engine, fields, names, ttlNanos, timeout, maxHold, holderThread);
        });
    }

    private HeldLock toHeldLock(HoldHandle handle) {
        var status = handle.status();
        if (status.tokens().isEmpty()) {
            throw Outcomes.toException(names, status, options.containsKey(Hold.PRIORITY));
        }
        return new HeldLock(engine, handle);
    }

    private Attempt toAttempt(HoldHandle handle) {
        var status = handle.status();
        if (status.state() != Hold.State.REFUSED) {
            return new Attempt(toHeldLock(handle), null);
        }
        if (!status.reason().equals("timeout")) {
            return new Attempt(null, Outcomes.toRefusal(names, status.lastResponse()));
        }
        return new Attempt(null, new Reads(engine).explainTimeout(handle));
    }

    /** Returns the comma-separated lock names. */
    @Override
    public String toString() {
        return String.join(", ", names);
    }
}
