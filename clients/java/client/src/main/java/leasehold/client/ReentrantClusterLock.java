package leasehold.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock that belongs to a thread, which can lock it again. The last {@link #unlock} releases it.
 *
 * <p>The client keeps the count, so all its reentrant locks with the same names and modes are interchangeable. A thread
 * can also re-enter some of the locks that it acquired together, or an exclusive lock as shared. A wait for more than
 * it holds, such as a shared lock as exclusive, would never end, and throws a {@link LockNotAcquiredException}. A
 * timed {@code tryLock} returns false at once.
 *
 * <p>The options of the outermost call apply, and a re-entry with a longer minimum hold or a shorter maximum hold
 * throws an {@link IllegalArgumentException}. Re-entering a lost lock throws a {@link LockLostException}, as does the
 * last {@code unlock}. A failed re-entry leaves the count unchanged.
 */
public final class ReentrantClusterLock implements Lock {
    /** One thread's calls for the same names and modes. Confined to that thread. */
    static final class Entry {
        private final LockRequest request;
        private final HeldLock lock;
        /** The entry that acquired the locks. */
        private final Entry outermost;

        private int count = 1;

        private Entry(LockRequest request, HeldLock lock, Entry outermost) {
            this.request = request;
            this.lock = lock;
            this.outermost = outermost == null ? this : outermost;
        }
    }

    private final LockRequest request;
    private final Map<Thread, List<Entry>> entriesByThread;

    ReentrantClusterLock(LockRequest request, Map<Thread, List<Entry>> entriesByThread) {
        this.request = request;
        this.entriesByThread = entriesByThread;
    }

    @Override
    public void lock() {
        if (!reenter()) {
            enter(rejectSelfWait().acquireUninterruptibly());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        if (!reenterInterruptibly()) {
            enter(rejectSelfWait().acquire());
        }
    }

    @Override
    public boolean tryLock() {
        return reenter() || enter(request.tryAcquire());
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return reenterInterruptibly()
                || enter(request.tryAcquire(Duration.ofNanos(ownConflict().isPresent() ? 0 : unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        var entry = entry();
        if (--entry.count > 0) {
            return;
        }
        var entries = entries();
        entries.remove(entry);
        if (entries.isEmpty()) {
            entriesByThread.remove(Thread.currentThread());
        }
        if (entries.stream().noneMatch(other -> other.outermost == entry.outermost)) {
            try (var lock = entry.outermost.lock) {
                lock.check(); // Nested code may have caught the first report of a loss.
            }
        }
    }

    /**
     * Returns the current thread's {@link HeldLock}, which provides the fencing token and loss notifications.
     *
     * @throws IllegalMonitorStateException if the current thread has not locked this lock
     */
    public HeldLock held() {
        return entry().lock;
    }

    /** Returns how many times the current thread has locked this lock without unlocking it. */
    public int holdCount() {
        return findEntry().map(entry -> entry.count).orElse(0);
    }

    /** Always throws an {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("Leasehold locks do not support conditions");
    }

    private List<Entry> entries() {
        return entriesByThread.getOrDefault(Thread.currentThread(), List.of());
    }

    private Optional<Entry> findEntry() {
        return entries().stream()
                .filter(entry -> entry.request.covers(request) && request.covers(entry.request))
                .findFirst();
    }

    private Entry entry() {
        return findEntry()
                .orElseThrow(() -> new IllegalMonitorStateException("this thread does not hold the lock " + request));
    }

    private boolean reenterInterruptibly() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        return reenter();
    }

    private boolean reenter() {
        var same = findEntry();
        var outermost = same.map(entry -> entry.outermost)
                .or(() -> entries().stream()
                        .map(entry -> entry.outermost)
                        .filter(entry -> entry.request.covers(request))
                        .findFirst())
                .orElse(null);
        if (outermost == null) {
            return false;
        }
        outermost.lock.check();
        if (request.minHoldMs() > outermost.request.minHoldMs()) {
            throw new IllegalArgumentException(
                    "cannot re-enter " + request + " with a longer minimum hold: request it in the outermost acquire");
        }
        if (request.maxHoldNanos() < outermost.request.maxHoldNanos()) {
            throw new IllegalArgumentException(
                    "cannot re-enter " + request + " with a shorter maximum hold: request it in the outermost acquire");
        }
        same.ifPresentOrElse(
                entry -> entry.count++, () -> add(new Entry(request, outermost.lock.part(request.names()), outermost)));
        return true;
    }

    /** Returns a lock of this thread behind which the request would queue. */
    private Optional<String> ownConflict() {
        return entries().stream()
                .filter(entry -> entry.lock.isHeld())
                .flatMap(entry -> request.conflictWith(entry.outermost.request).stream())
                .findFirst();
    }

    private LockRequest rejectSelfWait() {
        ownConflict().ifPresent(name -> {
            var message = "waiting for " + request + " would deadlock: this thread already holds " + name
                    + "; request all locks, in their strongest mode, in the outermost call";
            throw new LockNotAcquiredException(new Refusal(name, List.of(), 0, Duration.ZERO, 0, message));
        });
        return request;
    }

    private void add(Entry entry) {
        entriesByThread
                .computeIfAbsent(Thread.currentThread(), thread -> new ArrayList<>())
                .add(entry);
    }

    private void enter(HeldLock lock) {
        add(new Entry(request, lock.outliveClient(), null));
    }

    private boolean enter(Attempt attempt) {
        if (attempt.isAcquired()) {
            enter(attempt.lock());
        }
        return attempt.isAcquired();
    }
}
