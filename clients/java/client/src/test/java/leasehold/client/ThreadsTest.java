package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests how locks relate to the threads that use them. */
@Timeout(60)
class ThreadsTest {
    private static final Executor NEW_THREAD = task -> new Thread(task).start();

    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.locks();
    private final Locks observer = fake.builder().build();
    private final CompletableFuture<HeldLock> started = new CompletableFuture<>();
    private final CompletableFuture<Void> mayFinish = new CompletableFuture<>();

    @AfterEach
    void tearDown() {
        mayFinish.complete(null);
        fake.close();
        observer.close();
    }

    private CompletableFuture<Void> startWork(Supplier<HeldLock> acquire) {
        var work = CompletableFuture.runAsync(
                () -> {
                    try (var lock = acquire.get()) {
                        started.complete(lock);
                        mayFinish.join();
                    }
                },
                NEW_THREAD);
        started.join();
        return work;
    }

    /** Returns the fencing token. */
    private static long lockInNewThread(ClusterLock lock) {
        Supplier<Long> acquire = () -> {
            lock.lock();
            return lock.held().token();
        };
        return CompletableFuture.supplyAsync(acquire, NEW_THREAD).join();
    }

    @Test
    void threadWhoseTryLockFailedCannotUnlock() throws Exception {
        var lock = locks.lock("a");
        CompletableFuture.runAsync(lock::lock, NEW_THREAD).get();
        assertFalse(lock.tryLock());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertTrue(observer.get("a").isHeld());
        CompletableFuture.runAsync(lock::unlock, NEW_THREAD).get();
        assertTrue(observer.get("a").isFree());
    }

    @Test
    void earlierFailureDoesNotBarPooledThreadFromUnlocking() throws Exception {
        var lock = locks.lock("a");
        fake.makeBusy("a");
        assertFalse(lock.tryLock(1, MILLISECONDS));
        long failedAt = System.nanoTime();
        fake.makeFree("a");
        CompletableFuture.runAsync(lock::lock, NEW_THREAD).get();
        waitUntil(() -> System.nanoTime() - failedAt > SECONDS.toNanos(1));
        lock.unlock();
        assertTrue(observer.get("a").isFree());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void lateUnlockDoesNotReleaseNextHoldersLock() throws Exception {
        var lock = locks.lock("a");
        lock.lock();
        fake.lose("a");
        long next = lockInNewThread(lock);
        assertThrows(LockLostException.class, lock::unlock);
        assertEquals(next, holderToken(observer, "a"));
    }

    @Test
    void threadWhoseLockWasUnlockedDoesNotSeeNextHoldersToken() throws Exception {
        var lock = locks.lock("a");
        lock.lock();
        CompletableFuture.runAsync(lock::unlock, NEW_THREAD).get();
        lockInNewThread(lock);
        assertThrows(IllegalMonitorStateException.class, lock::held);
    }

    @Test
    void onlyOwnerCanUnlockReentrantLock() {
        var lock = locks.reentrantLock("a");
        CompletableFuture.runAsync(lock::lock, NEW_THREAD).join();
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void waitingForOwnLockLogsWarning() throws Exception {
        try (var log = new CapturedLog("nested-lock")) {
            var lock = locks.lock("nested-lock");
            var work = CompletableFuture.runAsync(
                    () -> {
                        lock.lock();
                        lock.lock();
                    },
                    NEW_THREAD);
            assertTrue(log.messages.take().contains("reentrantLock"));
            lock.unlock();
            work.get();
        }
    }

    @Test
    void closeDoesNotDisturbLockThatOutlivesClient() throws Exception {
        var work =
                startWork(() -> locks.tryAcquire("a").lock().interruptOnLoss().outliveClient());
        locks.close();
        assertTrue(observer.get("a").isHeld());
        mayFinish.complete(null);
        work.get();
        assertTrue(observer.get("a").isFree());
    }

    @Test
    void closeWaitsForPlainHolderDuringGracePeriod() throws Exception {
        var client = fake.builder().shutdownGrace(Duration.ofHours(1)).build();
        startWork(() -> client.tryAcquire("a").lock());
        var closing = CompletableFuture.runAsync(client::close, NEW_THREAD);
        started.get().loss().get();
        assertTrue(observer.get("a").isHeld());
        mayFinish.complete(null);
        closing.get();
        assertTrue(observer.get("a").isFree());
    }
}
