package leasehold.client;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.ObjectOutputStream;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the parts of the API that only Java has. */
@Timeout(60)
class LocksTest {
    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.locks();

    @AfterEach
    void tearDown() {
        fake.close();
    }

    @Test
    void freeLockIsAcquiredWithAnyTimeout() throws Exception {
        var longest = Duration.ofSeconds(Long.MAX_VALUE);
        for (var wait : List.of(Duration.ofNanos(1), longest, longest.negated())) {
            locks.tryAcquire("a", wait).lock().closeAfter(longest.negated());
        }
    }

    @Test
    void runIsInterruptedWhenLockIsLost() {
        var error = assertThrows(
                LockLostException.class,
                () -> locks.run("a", lock -> {
                    fake.lose("a");
                    new CountDownLatch(1).await();
                }));
        assertEquals(Loss.Reason.FORCED, error.loss().reason());
        assertInstanceOf(InterruptedException.class, error.getCause());
    }

    @Test
    void closeClearsInterruptCausedByLoss() throws Exception {
        var lock = locks.acquire("a").interruptOnLoss();
        fake.lose("a");
        assertTrue(Thread.currentThread().isInterrupted());
        assertThrows(LockLostException.class, lock::close);
        assertFalse(Thread.interrupted());
    }

    @Test
    void closeAfterKeepsLockForLongerThanTtl() throws Exception {
        locks.acquire("a").closeAfter(Duration.ofHours(3));
        assertEquals(
                2, locks.leader("a").orElseThrow().remaining().minusSeconds(1).toHours());
    }

    @Test
    void closeAfterReleasesLockBeforeTtlEnds() throws Exception {
        var request = locks.exclusive("a").ttl(Duration.ofHours(1)).actor("importer");
        long start = System.nanoTime();
        request.acquire().closeAfter(Duration.ofMillis(300));
        request.acquire(); // The actor's earlier hold must not count as a deadlock.
        assertTrue(System.nanoTime() - start >= MILLISECONDS.toNanos(300));
    }

    @Test
    void serializedRefusalNamesNoInternalClass() throws Exception {
        fake.makeBusy("a");
        var bytes = new ByteArrayOutputStream();
        new ObjectOutputStream(bytes)
                .writeObject(locks.tryAcquire("a").refusal().orElseThrow());
        assertTrue(bytes.toString(ISO_8859_1).contains("leasehold.client.Fields"));
        assertFalse(bytes.toString(ISO_8859_1).contains("leasehold.client.internal"));
    }

    @Test
    void deadlockWithOwnActorNamesReentrantLock() throws Exception {
        var request = locks.exclusive("a").actor("importer");
        request.acquire();
        assertEquals(
                "waiting for a would deadlock: test (importer) waits for a; use Locks.reentrantLock for nested calls",
                assertThrows(LockNotAcquiredException.class, request::acquire).getMessage());
    }
}
