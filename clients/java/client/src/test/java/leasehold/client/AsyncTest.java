package leasehold.client;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.condition.JRE;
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
                request -> request.callAsync(lock -> new CompletableFuture<>()).orTimeout(1, MILLISECONDS));
    }

    @ParameterizedTest
    @MethodSource("abandonments")
    void abandonedRequestLeavesQueue(Consumer<LockRequest> abandon) throws Exception {
        abandon.accept(request);
        waitUntil(() -> locks.get("a").waiters() == 0);
    }

    @Test
    void futureYieldsLockAfterItsStagesWereCancelled() throws Exception {
        var future = request.acquireAsync();
        future.copy().cancel(true);
        var all = CompletableFuture.allOf(future);
        fake.makeFree("a");
        all.get();
        assertEquals(future.get().token(), holderToken(locks, "a"));
    }

    @Test
    @EnabledForJreRange(min = JRE.JAVA_19)
    void stateAndResultNowSeeTheGrant() throws Exception {
        var future = request.acquireAsync();
        var state = Future.class.getMethod("state");
        assertEquals("RUNNING", state.invoke(future).toString());
        fake.makeFree("a");
        while (!state.invoke(future).toString().equals("SUCCESS")) {
            Thread.sleep(1);
        }
        var lock = (HeldLock) Future.class.getMethod("resultNow").invoke(future);
        assertEquals(lock.token(), holderToken(locks, "a"));
    }

    @Test
    void releaseOfDroppedFutureIsLogged() throws Exception {
        try (var log = new CapturedLog("releasing dropped")) {
            locks.exclusive("dropped").acquireAsync();
            while (log.messages.poll(200, MILLISECONDS) == null) {
                System.gc();
            }
            waitUntil(() -> locks.get("dropped").isFree());
        }
    }

    @Test
    void onlyLockThatNoCodeCanReceiveIsReleased() throws Exception {
        var kept = new ArrayList<CompletableFuture<HeldLock>>();
        List<Consumer<CompletableFuture<HeldLock>>> receivers =
                List.of(CompletableFuture::copy, CompletableFuture::allOf, kept::add);
        var shared = locks.shared("a").ttl(Duration.ofSeconds(6));
        receivers.forEach(addReceiver -> addReceiver.accept(skipStage(shared.acquireAsync())));
        fake.makeFree("a");
        // It learns of the grant only after the others have been collected.
        var late = new ArrayList<>(List.of(shared.acquireAsync()));
        List<Consumer<CompletableFuture<HeldLock>>> waysToGiveUp = List.of(
                future -> skipStage(future.orTimeout(1, HOURS)),
                future -> assertThrows(TimeoutException.class, () -> future.get(1, MILLISECONDS)),
                future -> CompletableFuture.anyOf(
                                future, new CompletableFuture<>().completeOnTimeout(0, 1, MILLISECONDS))
                        .join(),
                future -> CompletableFuture.allOf(late.get(0))
                        .thenRun(late::clear)
                        .join(),
                CompletableFuture::isDone);
        for (var giveUp : waysToGiveUp) {
            fake.makeBusy("b");
            giveUp.accept(shared.exclusive("b").acquireAsync());
            waitUntil(() -> locks.get("b").waiters() == 1);
            fake.makeFree("b");
            waitUntil(() -> {
                LockSupport.parkNanos(MILLISECONDS.toNanos(200)); // Frequent collections would starve parallel tests.
                System.gc();
                return locks.get("b").isFree();
            });
        }
        assertEquals(receivers.size() + 1, locks.get("a").holders().size());
        kept.get(0).get().close();
    }

    @Test
    void futureCompletesAfterItsTimerHasWonARace() throws Exception {
        List<Function<CompletableFuture<HeldLock>, CompletableFuture<?>>> receivers =
                List.of(CompletableFuture::copy, CompletableFuture::allOf);
        for (var addReceiver : receivers) {
            fake.makeBusy("raced");
            var future = locks.exclusive("raced").acquireAsync();
            var timer = new CompletableFuture<HeldLock>();
            future.acceptEither(timer, lock -> {});
            timer.complete(null);
            var receiver = addReceiver.apply(future);
            fake.makeFree("raced");
            receiver.get(1, MINUTES);
            future.get().close();
        }
    }

    private static CompletableFuture<HeldLock> skipStage(CompletableFuture<HeldLock> future) {
        future.thenAccept(HeldLock::close).cancel(true);
        return future;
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
