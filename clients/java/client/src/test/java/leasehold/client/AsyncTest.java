package leasehold.client;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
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
                request -> request.acquireAsync().orTimeout(1, MILLISECONDS),
                request -> request.acquireAsync().completeOnTimeout(null, 1, MILLISECONDS),
                request -> request.acquireAsync().thenAccept(HeldLock::close).orTimeout(1, MILLISECONDS),
                request -> request.acquireAsync()
                        .orTimeout(1, HOURS)
                        .thenAccept(HeldLock::close)
                        .cancel(true),
                request -> request.callAsync(lock -> new CompletableFuture<>()).orTimeout(1, MILLISECONDS));
    }

    @ParameterizedTest
    @MethodSource("abandonments")
    void abandonedRequestLeavesQueue(Consumer<LockRequest> abandon) throws Exception {
        abandon.accept(request);
        waitUntil(() -> locks.get("a").waiters() == 0);
    }

    @Test
    void requestStaysQueuedForAnyRemainingReceiver() {
        List<Consumer<CompletableFuture<HeldLock>>> receivers =
                List.of(CompletableFuture::copy, CompletableFuture::isDone, CompletableFuture::allOf);
        for (var addReceiver : receivers) {
            var future = request.acquireAsync();
            addReceiver.accept(future);
            future.thenAccept(HeldLock::close).cancel(true);
        }
        assertEquals(receivers.size(), locks.get("a").waiters());
    }

    @Test
    void futureYieldsLockAfterItsStagesWereCancelled() throws Exception {
        var future = request.acquireAsync();
        for (int round = 0; round < 2; round++) {
            var copy = future.copy();
            assertEquals(1, locks.get("a").waiters());
            copy.cancel(true);
            assertEquals(0, locks.get("a").waiters());
        }
        fake.makeFree("a");
        var lock = future.get();
        future.thenAcceptAsync(HeldLock::close, task -> {}).cancel(true);
        assertEquals(lock.token(), holderToken(locks, "a"));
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
