package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import leasehold.client.LockEvent.Type;
import leasehold.client.LockReport.Outcome;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The behaviour that {@link FakeLocks} and a real node have in common. */
@Timeout(60)
abstract class Scenarios {
    private static final Duration HOUR = Duration.ofHours(1);

    private final BlockingQueue<LockReport> reports = new LinkedBlockingQueue<>();
    Locks alice;
    private Locks bob;

    abstract Locks.Builder builder();

    abstract void forceRelease(String name, long token) throws Exception;

    @BeforeEach
    void setUp() {
        alice = builder().owner("alice").onLock(reports::add).build();
        bob = builder().owner("bob").build();
    }

    @AfterEach
    void tearDown() {
        alice.close();
        bob.close();
    }

    @Test
    void getAndListDescribeHolders() throws Exception {
        assertTrue(bob.get("jobs/a").isFree());
        var lock = alice.exclusive("jobs/a", "other")
                .shared("jobs/b")
                .metadata("v2")
                .value("é")
                .acquire();
        var holder = bob.get("jobs/a").holders().get(0);
        assertEquals(
                List.of("alice", lock.token(), LockMode.EXCLUSIVE, "v2", "é", OptionalInt.empty()),
                List.of(
                        holder.owner(),
                        holder.token(),
                        holder.mode(),
                        holder.metadata(),
                        holder.value(),
                        holder.slot()));
        assertFalse(holder.remaining().isZero());
        assertEquals(
                "[jobs/a is held by alice, jobs/b is held by alice]",
                bob.list("jobs/").toString());
        assertTrue(bob.leader("jobs/b").isEmpty());
        lock.close();
        assertEquals(List.of(), bob.list(""));
    }

    @Test
    void queuedWriterBlocksLaterReaders() throws Exception {
        var reader = alice.shared("a").acquire();
        bob.shared("a").tryAcquire().lock().close();
        var events = bob.watch("a").iterator();
        var writer = bob.exclusive("a").acquireAsync();
        assertEquals(Type.QUEUED, events.next().type());
        assertEquals(
                "a is held by alice, 1 waiting",
                bob.exclusive("b").shared("a").tryAcquire().toString());
        assertTrue(bob.get("b").isFree());
        reader.close();
        try (var lock = writer.get()) {
            assertTrue(lock.token() > reader.token());
        }
    }

    @Test
    void permitGetsLowestSlotThatIsNeitherHeldNorReserved() throws Exception {
        var request = alice.permits("gpu", 1, 3);
        var first = request.acquire();
        request.minHold(HOUR).acquire().close();
        assertEquals(OptionalInt.of(2), request.acquire().slot());
        assertFalse(request.tryAcquire().isAcquired());
        first.close();
        var both = alice.permits("ram", 2, 3).permits("gpu", 1, 3).acquire();
        assertEquals(OptionalInt.empty(), both.slot());
        assertEquals(OptionalInt.of(0), both.slot("gpu"));
        assertEquals(
                "LIMIT_CONFLICT",
                assertThrows(RequestRejectedException.class, bob.permits("gpu", 1, 4)::tryAcquire)
                        .reason());
    }

    @Test
    void minimumHoldReservesLockUntilForceReleased() throws Exception {
        alice.exclusive("a").minHold(HOUR).acquire().close();
        for (var attempt : List.of(alice.tryAcquire("a"), bob.tryAcquire("a", Duration.ofMillis(1)))) {
            assertTrue(attempt.toString().contains("(minimum hold)"), attempt::toString);
        }
        var info = bob.list("").get(0);
        assertFalse(info.isHeld() || info.isFree());
        forceRelease("a", info.reservations().get(0).token());
        assertTrue(bob.tryAcquire("a").isAcquired());
    }

    @Test
    void waiterIsGrantedWhenMinimumHoldEnds() throws Exception {
        long start = System.nanoTime();
        alice.exclusive("a").minHold(Duration.ofMillis(300)).acquire().close();
        bob.acquire("a");
        assertTrue(System.nanoTime() - start >= MILLISECONDS.toNanos(290));
    }

    @Test
    void watchDeliversMatchingEventsInOrderUntilClosed() throws Exception {
        alice.acquire("jobs/earlier").close();
        var watch = bob.watchPrefix("jobs/");
        assertNull(watch.poll(Duration.ZERO));
        alice.exclusive("jobs/a", "other").acquire().close();
        forceRelease("jobs/b", alice.acquire("jobs/b").token());
        for (var expected : List.of("GRANTED jobs/a", "RELEASED jobs/a", "GRANTED jobs/b", "FORCE_RELEASED jobs/b")) {
            assertEquals(expected + " alice", watch.poll(HOUR).toString());
        }
        CompletableFuture.runAsync(watch::close);
        assertFalse(watch.iterator().hasNext());
    }

    @Test
    void watchLeaderDeliversCurrentLeaderThenChanges() throws Exception {
        var leaders = bob.watchLeader("a").iterator();
        assertEquals(Optional.empty(), leaders.next());
        var first = alice.exclusive("a").value("host-1").acquire();
        assertEquals("host-1", leaders.next().orElseThrow().value());
        first.close();
        var second = bob.exclusive("a").value("host-2").acquire();
        assertEquals(second.token(), leaders.next().orElseThrow().token());
        second.close();
        assertEquals(Optional.empty(), leaders.next());
        CompletableFuture.runAsync(bob::close);
        assertFalse(leaders.hasNext());
    }

    @Test
    void reentrantLockIsCountedPerThread() throws Exception {
        var lock = alice.reentrantLock("a");
        lock.lock();
        alice.reentrantLock("a").lock();
        CompletableFuture.runAsync(
                        () -> {
                            assertFalse(lock.tryLock());
                            assertThrows(IllegalMonitorStateException.class, lock::unlock);
                        },
                        task -> new Thread(task).start())
                .get();
        lock.unlock();
        assertTrue(bob.get("a").isHeld());
        lock.unlock();
        assertTrue(bob.get("a").isFree());
    }

    @Test
    void reentryRejectsLongerMinHold() {
        var lock = alice.exclusive("a").minHold(Duration.ofMillis(1)).reentrantLock();
        lock.lock();
        lock.lock();
        var longer = alice.exclusive("a").minHold(Duration.ofMillis(2)).reentrantLock();
        assertThrows(IllegalArgumentException.class, longer::lock);
        assertEquals(2, lock.holdCount());
        lock.unlock();
        lock.unlock();
    }

    @Test
    void reenteringLostLockThrows() throws Exception {
        var lock = alice.reentrantLock("a");
        lock.lock();
        forceRelease("a", lock.held().token());
        lock.held().loss().get();
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::unlock);
        assertTrue(lock.tryLock());
    }

    @Test
    void hookReportsEachOutcomeOnce() throws Exception {
        var lock = alice.acquire("a");
        alice.tryAcquire("a");
        alice.exclusive("a").acquireAsync().cancel(false);
        assertThrows(RequestRejectedException.class, alice.exclusive("b").minHold(Duration.ofDays(2))::acquire);
        lock.close();
        var lost = alice.acquire("c");
        forceRelease("c", lost.token());
        assertThrows(LockLostException.class, lost::close);
        for (var outcome : List.of(
                Outcome.ACQUIRED,
                Outcome.BUSY,
                Outcome.CANCELLED,
                Outcome.FAILED,
                Outcome.RELEASED,
                Outcome.ACQUIRED)) {
            var report = reports.take();
            assertEquals(outcome, report.outcome());
            assertFalse(report.waitTime().isZero());
            assertEquals(outcome != Outcome.RELEASED, report.holdTime().isZero());
        }
        assertEquals(Loss.Reason.FORCED, reports.take().loss().orElseThrow().reason());
        alice.close();
        assertNull(reports.poll());
    }
}
