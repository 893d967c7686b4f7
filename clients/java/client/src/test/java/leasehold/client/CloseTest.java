package leasehold.client;

import static leasehold.client.Conditions.awaitRenewals;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Tests what becomes of a held lock when its client is closed, in a JVM whose other threads go on. */
@Timeout(60)
class CloseTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private static final Duration SHORT_TTL = Duration.ofSeconds(4);

    private final String name = UUID.randomUUID().toString();
    private final Locks locks = NODE.builder().shutdownGrace(Duration.ZERO).build();
    private final Locks observer = NODE.builder().build();
    private final LockRequest request = locks.exclusive(name).ttl(Duration.ofHours(1));
    private final CompletableFuture<HeldLock> started = new CompletableFuture<>();

    @AfterEach
    void tearDown() {
        observer.close();
    }

    /** Blocks until the close that it starts has interrupted the current thread. */
    private void awaitInterruptByClose(HeldLock lock) throws InterruptedException {
        started.complete(lock);
        new Thread(locks::close).start();
        Thread.sleep(Long.MAX_VALUE);
    }

    private void assertHeldUntilClosed(HeldLock lock) throws InterruptedException {
        assertEquals(lock.token(), holderToken(observer, name));
        lock.close();
        waitUntil(() -> observer.get(name).isFree());
    }

    @Test
    void plainHandleGetsLossSignalAndIsRenewed() throws Exception {
        try (var log = new CapturedLog(name)) {
            var lock = request.ttl(SHORT_TTL).acquire();
            locks.close();
            assertEquals(Loss.Reason.RELEASED, lock.loss().get().reason());
            assertThrows(LockLostException.class, lock::check);
            awaitRenewals(observer, name, SHORT_TTL);
            assertTrue(log.messages.take().contains("close its HeldLock"));
            assertHeldUntilClosed(lock);
        }
    }

    @Test
    void interruptedBlockIsRenewed() throws Exception {
        try (var log = new CapturedLog(name)) {
            assertThrows(LockLostException.class, () -> request.ttl(SHORT_TTL).run(this::awaitInterruptByClose));
            awaitRenewals(observer, name, SHORT_TTL);
            assertTrue(log.messages.take().contains("close its HeldLock"));
            assertHeldUntilClosed(started.get());
        }
    }

    @Test
    void limitsStillEndLockAfterClose() throws Exception {
        request.acquire().expireAfter(SHORT_TTL);
        locks.exclusive(name + "-max").ttl(SHORT_TTL).maxHold(SHORT_TTL).acquire();
        locks.close();
        waitUntil(() -> observer.list(name).stream().noneMatch(LockInfo::isHeld));
    }

    @Test
    void blockThatMaximumHoldInterruptsKeepsLock() throws Exception {
        var lost = assertThrows(
                LockLostException.class,
                () -> request.maxHold(Duration.ofMillis(100)).run(lock -> {
                    started.complete(lock);
                    Thread.sleep(Long.MAX_VALUE);
                }));
        assertEquals(Loss.Reason.MAX_HOLD, lost.loss().reason());
        // A release after a loss is not awaited, so a read could miss it.
        assertFalse(locks.tryAcquire(name, Duration.ofSeconds(1)).isAcquired());
        assertHeldUntilClosed(started.get());
    }

    @Test
    void plainHandleCanStillBeReleased() throws Exception {
        var lock = request.acquire();
        locks.close();
        assertThrows(LockLostException.class, lock::check);
        assertHeldUntilClosed(lock);
    }

    @Test
    void blockThatTranslatesInterruptKeepsLock() throws Exception {
        assertThrows(
                LockLostException.class,
                () -> request.run(lock -> {
                    try {
                        awaitInterruptByClose(lock);
                    } catch (InterruptedException interrupted) {
                        throw new IOException("the export was aborted");
                    }
                }));
        assertHeldUntilClosed(started.get());
    }

    @Test
    void blockThatRestoresInterruptKeepsLock() throws Exception {
        assertThrows(
                LockLostException.class,
                () -> request.run(lock -> {
                    assertThrows(InterruptedException.class, () -> awaitInterruptByClose(lock));
                    Thread.currentThread().interrupt();
                    throw new IllegalStateException("stopped");
                }));
        assertHeldUntilClosed(started.get());
    }

    /** The first interrupt unwinds all the blocks, while the close is still signaling the other locks. */
    @Test
    void nestedBlocksKeepAllLocks() throws Exception {
        int depth = 200;
        assertThrows(LockLostException.class, () -> runNested(depth));
        assertEquals(
                depth, observer.list(name).stream().filter(LockInfo::isHeld).count());
    }

    private void runNested(int depth) throws InterruptedException {
        locks.exclusive(name + "-" + depth).ttl(Duration.ofHours(1)).run(lock -> {
            if (depth > 1) {
                runNested(depth - 1);
            } else {
                awaitInterruptByClose(lock);
            }
        });
    }

    @Test
    void interruptedTryWithResourcesKeepsLock() throws Exception {
        assertThrows(InterruptedException.class, () -> {
            try (var lock = request.acquire().interruptOnLoss()) {
                awaitInterruptByClose(lock);
            }
        });
        assertFalse(Thread.interrupted());
        assertHeldUntilClosed(started.get());
    }

    @Test
    void asyncTaskThatFailsAfterStopKeepsLock() throws Exception {
        var result = request.callAsync(lock -> {
            started.complete(lock);
            return lock.loss().thenRun(lock::check);
        });
        started.get();
        locks.close();
        assertThrows(ExecutionException.class, result::get);
        assertHeldUntilClosed(started.get());
    }

    @Test
    void blockThatReturnsOnInterruptReleasesLock() throws Exception {
        assertThrows(
                LockLostException.class,
                () -> request.run(lock -> {
                    assertThrows(InterruptedException.class, () -> awaitInterruptByClose(lock));
                }));
        waitUntil(() -> observer.get(name).isFree());
    }

    @Test
    void blockThatApplicationInterruptsReleasesLock() {
        assertThrows(
                InterruptedException.class,
                () -> request.run(lock -> {
                    Thread.currentThread().interrupt();
                    Thread.sleep(Long.MAX_VALUE);
                }));
        assertTrue(observer.get(name).isFree());
    }
}
