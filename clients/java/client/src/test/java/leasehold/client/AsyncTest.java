package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

@Timeout(60)
class AsyncTest {
    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.locks();
    private final LockRequest request = locks.exclusive("a");

    @BeforeEach
    void setUp() {
        fake.makeBusy("a");
    }

    @AfterEach
    void tearDown() {
        fake.close();
    }

    static Stream<Consumer<LockRequest>> abandonments() {
        return Stream.of(
                request -> request.callAsync(lock -> new CompletableFuture<>()).cancel(false),
                request ->
                        request.callAsync(lock -> new CompletableFuture<>()).completeOnTimeout(null, 1, MILLISECONDS),
                request -> request.callAsync(lock -> new CompletableFuture<>()).orTimeout(1, MILLISECONDS));
    }

    @ParameterizedTest
    @MethodSource("abandonments")
    void abandonedRequestLeavesQueue(Consumer<LockRequest> abandon) throws Exception {
        abandon.accept(request);
        waitUntil(() -> locks.get("a").waiters() == 0);
    }

    @Test
    void taskRunsUnderAllOfAfterGarbageCollection() throws Exception {
        var token = new CompletableFuture<Long>();
        var all = CompletableFuture.allOf(request.callAsync(lock -> {
            token.complete(lock.token());
            return new CompletableFuture<>();
        }));
        System.gc();
        fake.makeFree("a");
        assertEquals(token.get(), holderToken(locks, "a"));
        assertFalse(all.isDone());
    }

    @Test
    void closeFailsWaitingCall() {
        var result = request.callAsync(CompletableFuture::completedFuture);
        locks.close();
        assertInstanceOf(
                LockLostException.class,
                assertThrows(ExecutionException.class, result::get).getCause());
    }

    @Test
    void startedTaskKeepsLockAfterCancelAndClose() throws Exception {
        var started = new CompletableFuture<HeldLock>();
        var task = new CompletableFuture<Void>();
        var result = request.callAsync(lock -> {
            started.complete(lock);
            return task;
        });
        fake.makeFree("a");
        var loss = started.get().loss();
        result.cancel(true);
        locks.close();
        assertEquals(Loss.Reason.RELEASED, loss.get().reason());
        try (var observer = fake.builder().build()) {
            assertTrue(observer.get("a").isHeld());
            task.complete(null);
            observer.acquire("a");
        }
    }

    @Test
    void callAsyncReleasesLockAndReportsOutcome() throws Exception {
        fake.makeFree("a");
        assertEquals(
                "a",
                request.callAsync(lock -> CompletableFuture.completedFuture(lock.toString()))
                        .get());
        var thrown = request.callAsync(lock -> CompletableFuture.completedFuture(Math.floorMod(1, 0)));
        assertInstanceOf(
                ArithmeticException.class,
                assertThrows(ExecutionException.class, thrown::get).getCause());
        assertTrue(locks.get("a").isFree());
        var lost = request.callAsync(lock -> CompletableFuture.runAsync(() -> fake.lose("a")));
        assertInstanceOf(
                LockLostException.class,
                assertThrows(ExecutionException.class, lost::get).getCause());
    }
}
