package leasehold.client;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.connection.AccessToken;
import leasehold.client.internal.connection.NodeAddress;
import leasehold.client.internal.hold.Settings;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests what needs a node: the client's use of the JVM's clocks and threads, and what the fake lacks. */
@Timeout(60)
class RuntimeTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final AtomicLong suspendedNanos = new AtomicLong();
    private final AtomicInteger threadsLeft = new AtomicInteger(Integer.MAX_VALUE);
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private final Clock clock = new Clock(System::nanoTime, () -> System.nanoTime() + suspendedNanos.get());
    private final EventLoop loop = new EventLoop(clock, this::newThread, HOURS.toNanos(1));
    private final Locks locks = new Locks(
            new Settings(
                    NodeAddress.parseList(NODE.address(), null),
                    AccessToken.NONE,
                    UUID.randomUUID().toString(),
                    "alice",
                    Duration.ofMinutes(1),
                    Duration.ZERO),
            loop,
            null,
            null);

    private Thread newThread(Runnable task) {
        if (threadsLeft.getAndDecrement() <= 0) {
            throw new OutOfMemoryError("unable to create native thread");
        }
        var thread = new Thread(task);
        thread.setDaemon(true);
        threads.add(thread);
        return thread;
    }

    private CompletableFuture<Long> callForToken() {
        return locks.exclusive("a").callAsync(lock -> CompletableFuture.completedFuture(lock.token()));
    }

    @AfterEach
    void tearDown() {
        locks.close();
    }

    @Test
    void lossAfterSuspendIsReportedWithoutPolling() throws Exception {
        var lock = locks.acquire("a");
        suspendedNanos.addAndGet(HOURS.toNanos(1));
        assertEquals(Loss.Reason.EXPIRED, lock.loss().get().reason());
        assertThrows(LockLostException.class, lock::close);
    }

    @ParameterizedTest
    @CsvSource({"1, 2, MAX_HOLD", "2, 1, EXPIRED"})
    void earlierLimitIsReasonOfLossAfterBothHavePassed(int maxHold, int timeLimit, Loss.Reason reason)
            throws Exception {
        var request = locks.exclusive("a").ttl(Duration.ofHours(10)).maxHold(Duration.ofHours(maxHold));
        var loss = request.acquire().expireAfter(Duration.ofHours(timeLimit)).loss();
        suspendedNanos.addAndGet(HOURS.toNanos(3));
        assertEquals(reason, loss.get().reason());
    }

    @Test
    void pauseBeforeFirstStepDoesNotEndWaitForBackgroundRelease() throws Exception {
        var previous = locks.acquire("a");
        var next = new CompletableFuture<CompletableFuture<Long>>();
        // The loop is busy with this task, so it runs the first step of the acquire only after the pause.
        loop.run(() -> {
            previous.releaseInBackground();
            next.complete(callForToken());
            suspendedNanos.addAndGet(SECONDS.toNanos(20));
        });
        assertTrue(next.get().get() > previous.token());
    }

    @Test
    void lossHasNoteOfForceRelease() throws Exception {
        try (var client = NODE.builder().build()) {
            var lock = client.acquire("forced");
            NODE.forceRelease("forced", lock.token(), "bob rolls back");
            assertEquals("bob rolls back", lock.loss().get().note());
        }
    }

    /** Only {@code available} threads can start. The order is scheduler, reader, writer, callback. */
    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void acquireRecoversFromThreadExhaustion(int available) throws Exception {
        threadsLeft.set(available);
        var token = callForToken();
        waitUntil(() -> threadsLeft.get() < 0 || token.isDone());
        threadsLeft.set(Integer.MAX_VALUE);
        assertTrue(token.get() > 0);
    }

    @Test
    void lastReleaseAfterCloseEndsAllThreads() throws Exception {
        var lock = locks.acquire("a");
        locks.close();
        assertThrows(LockLostException.class, lock::close);
        waitUntil(() -> threads.stream().noneMatch(Thread::isAlive));
    }

    @Test
    void closeEndsAllThreads() throws Exception {
        callForToken().get();
        locks.watch("a").poll(Duration.ZERO);
        locks.close();
        waitUntil(() -> threads.stream().noneMatch(Thread::isAlive));
    }
}
