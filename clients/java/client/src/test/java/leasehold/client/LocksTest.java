package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class LocksTest {
    private final FakeCluster cluster = new FakeCluster(3);
    private final Locks locks = newClient("alice");

    private Locks newClient(String owner) {
        return new Locks.Builder(Map.of())
                .nodes(cluster.addresses())
                .owner(owner)
                .build();
    }

    @AfterEach
    void tearDown() {
        locks.close();
        cluster.close();
    }

    @Test
    void lockIsHeldUntilClosed() throws Exception {
        try (var lock = locks.acquire("orders")) {
            assertEquals(cluster.holderToken("orders"), lock.token());
            assertTrue(lock.isHeld());
            assertTrue(
                    lock.remaining().toSeconds() >= 20, () -> lock.remaining().toString());
        }
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void tryAcquireOfHeldLockReportsHolderAndWaiters() throws Exception {
        try (var bob = newClient("bob");
                var held = bob.acquire("orders")) {
            var waiting = bob.exclusive("orders").acquireAsync();
            cluster.waitUntil("bob is queued", () -> cluster.queueLength("orders") == 1);
            try (var attempt = locks.tryAcquire("orders")) {
                assertFalse(attempt.isAcquired());
                var refusal = attempt.refusal().orElseThrow();
                assertEquals("bob", refusal.holders().get(0).owner());
                assertEquals(held.token(), refusal.holders().get(0).token());
                assertEquals(1, refusal.waiters());
                assertEquals("orders is held by bob, 1 waiting", attempt.toString());
                assertThrows(LockNotAcquiredException.class, attempt::lock);
            }
            var later = locks.tryAcquire("orders", Duration.ofMillis(50));
            assertEquals("orders is held by bob, 1 waiting", later.toString());
            waiting.cancel(true);
        }
    }

    @Test
    void tryAcquireOfFreeLockSucceeds() throws Exception {
        try (var attempt = locks.tryAcquire("orders")) {
            assertEquals(cluster.holderToken("orders"), attempt.lock().token());
            assertTrue(attempt.refusal().isEmpty());
        }
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void freeLockIsAcquiredWithAnyTimeout() throws Exception {
        var longest = Duration.ofSeconds(Long.MAX_VALUE);
        for (var wait : List.of(Duration.ofNanos(1), longest, longest.negated())) {
            locks.tryAcquire("orders", wait).lock().closeAfter(longest.negated());
        }
    }

    @Test
    void shortestWaitForHeldLockTimesOut() throws Exception {
        try (var held = locks.acquire("orders")) {
            assertFalse(locks.tryAcquire("orders", Duration.ofNanos(1)).isAcquired());
            held.check();
        }
    }

    @Test
    void backgroundReleaseDelaysOnlyRequestsForSameLocks() throws Exception {
        cluster.nodes.forEach(node -> node.stalledPath = "/v1/release");
        var lock = locks.exclusive("orders", "stock").acquire();
        lock.releaseInBackground();
        assertFalse(lock.isHeld());
        lock.close();
        var next = locks.exclusive("stock").acquireAsync();
        var other = locks.acquire("prices");
        assertEquals(0, cluster.queueLength("stock"));
        cluster.nodes.forEach(node -> node.stalledPath = "");
        next.get().releaseInBackground();
        other.releaseInBackground();
        locks.close();
        assertEquals(0, cluster.holderToken("stock") + cluster.holderToken("prices"));
    }

    @Test
    void interruptedWaiterLeavesQueue() throws Exception {
        try (var held = locks.acquire("orders")) {
            var outcome = new CompletableFuture<Object>();
            var waiter = new Thread(() -> {
                try {
                    outcome.complete(locks.acquire("orders"));
                } catch (InterruptedException interrupted) {
                    outcome.complete(interrupted);
                }
            });
            waiter.start();
            cluster.waitUntil("the waiter is queued", () -> cluster.queueLength("orders") == 1);
            waiter.interrupt();
            assertEquals(InterruptedException.class, outcome.get().getClass());
            cluster.waitUntil("the queue is empty", () -> cluster.queueLength("orders") == 0);
            assertTrue(held.isHeld());
        }
    }

    @Test
    void cancellingFutureLeavesQueue() throws Exception {
        try (var held = locks.acquire("orders")) {
            var future = locks.exclusive("orders").acquireAsync();
            cluster.waitUntil("the waiter is queued", () -> cluster.queueLength("orders") == 1);
            future.cancel(false);
            cluster.waitUntil("the queue is empty", () -> cluster.queueLength("orders") == 0);
            assertTrue(held.isHeld());
        }
        try (var next = locks.exclusive("orders").acquireAsync().get()) {
            assertTrue(next.isHeld());
        }
    }

    @Test
    void anyThreadCanCloseLock() throws Exception {
        var lock = locks.acquire("orders");
        CompletableFuture.runAsync(lock::close).get();
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void lossTriggersCallbackInterruptFutureAndException() throws Exception {
        var called = new CompletableFuture<Loss>();
        var error = assertThrows(LockLostException.class, () -> {
            try (var lock = locks.acquire("orders").onLoss(called::complete).interruptOnLoss()) {
                cluster.forceRelease("orders", "bob rolls back");
                assertThrows(InterruptedException.class, () -> Thread.sleep(30_000));
                assertFalse(lock.isHeld());
                assertEquals(Loss.Reason.FORCED, lock.loss().get().reason());
            }
        });
        assertEquals("bob rolls back", called.get().note());
        assertEquals("lost the lock orders: an operator force-released it (bob rolls back)", error.getMessage());
        assertFalse(Thread.interrupted());
    }

    @Test
    void runIsInterruptedWhenLockIsLost() throws Exception {
        var error = assertThrows(
                LockLostException.class,
                () -> locks.run("orders", lock -> {
                    cluster.forceRelease("orders", "");
                    Thread.sleep(30_000);
                }));
        assertEquals(InterruptedException.class, error.getCause().getClass());
        assertFalse(Thread.interrupted());
    }

    @Test
    void taskResultOrExceptionIsPropagated() throws Exception {
        long token = locks.exclusive("orders").call(lock -> cluster.holderToken("orders"));
        assertTrue(token > 0);
        assertThrows(
                IOException.class,
                () -> locks.run("orders", lock -> {
                    throw new IOException("no disk");
                }));
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void closeClearsInterruptCausedByLoss() throws Exception {
        var lock = locks.acquire("orders").interruptOnLoss();
        cluster.forceRelease("orders", "");
        while (!Thread.currentThread().isInterrupted()) {
            Thread.onSpinWait();
        }
        assertThrows(LockLostException.class, lock::close);
        assertFalse(Thread.interrupted());
    }

    @Test
    void severalLocksAreAcquiredTogether() throws Exception {
        try (var both = locks.exclusive("orders", "stock")
                .shared("prices")
                .permits("mail", 1, 5)
                .acquire()) {
            assertEquals(
                    List.of("orders", "stock", "prices", "mail"),
                    List.copyOf(both.tokens().keySet()));
            var body = cluster.requests.get(0).body();
            assertEquals(
                    List.of(
                            "orders",
                            "stock",
                            Map.of("name", "prices", "mode", "shared"),
                            Map.of("name", "mail", "permits", 1L, "limit", 5L)),
                    body.get("locks"));
        }
    }

    @Test
    void deadlockIsReportedWithCycle() {
        cluster.nodes.forEach(node -> node.respondWith(
                200,
                "{\"state\": \"refused\", \"reason\": \"deadlock\", \"cycle\": [{\"owner\": \"alice\", \"actor\": \"c/importer\", \"waits_for\": \"stock\"},"
                        + " {\"owner\": \"bob\", \"waits_for\": \"orders\"}]}"));
        var error = assertThrows(
                LockNotAcquiredException.class,
                () -> locks.exclusive("stock").actor("importer").acquire());
        assertEquals(
                "waiting for stock would deadlock: alice (importer) waits for stock, bob waits for orders",
                error.getMessage());
        assertEquals("importer", cluster.requests.get(0).body().get("actor"));
    }

    @Test
    void actorGetsNewClientIdAfterRelease() throws Exception {
        var request = locks.exclusive("orders").actor("importer");
        request.acquire().close();
        var lock = request.acquire();
        cluster.nodes.forEach(node -> node.respondWith(503, "{\"reason\": \"NO_LEADER\", \"message\": \"\"}"));
        Thread.currentThread().interrupt(); // Keeps close() from waiting for the response.
        lock.close();
        assertTrue(Thread.interrupted());
        cluster.nodes.forEach(node -> node.mode = FakeCluster.Mode.HEALTHY);
        request.acquire().close();
        var clients = new LinkedHashMap<Object, Object>();
        for (var received : cluster.requests) {
            if (received.path().equals("/v1/hold")) {
                clients.put(received.body().get("id"), received.body().get("client"));
            }
        }
        assertEquals(3, clients.size());
        assertEquals(3, Set.copyOf(clients.values()).size());
    }

    @Test
    void clusterLockImplementsJdkLock() throws Exception {
        var lock = locks.lock("orders");
        lock.lock();
        assertEquals(cluster.holderToken("orders"), lock.held().token());
        assertFalse(lock.tryLock());
        assertFalse(lock.tryLock(20, TimeUnit.MILLISECONDS));
        CompletableFuture.runAsync(lock::unlock).get();
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertTrue(lock.tryLock());
        lock.unlock();
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void lateUnlockDoesNotReleaseNextHoldersLock() throws Exception {
        var lock = locks.lock("orders");
        lock.lock();
        cluster.forceRelease("orders", "");
        CompletableFuture.runAsync(lock::lock).get();
        assertThrows(LockLostException.class, lock::unlock);
        assertTrue(cluster.holderToken("orders") > 0);
        lock.unlock();
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void closeAfterKeepsLockForDelay() throws Exception {
        locks.acquire("orders").closeAfter(Duration.ofSeconds(20));
        assertTrue(cluster.holderToken("orders") > 0);
        var last = cluster.requests.get(cluster.requests.size() - 1);
        assertEquals("/v1/hold", last.path());
        long ttl = (Long) last.body().get("ttl_ms");
        assertTrue(ttl > 10_000 && ttl <= 20_000, () -> "ttl_ms: " + ttl);
    }

    @Test
    void closingClientNotifiesHoldersAndWaiters() throws Exception {
        var bob = newClient("bob");
        var lock = bob.acquire("orders");
        var waiting = bob.exclusive("orders").acquireAsync();
        bob.close();
        assertEquals(0, cluster.holderToken("orders"));
        assertEquals(Loss.Reason.RELEASED, lock.loss().get().reason());
        assertThrows(LockLostException.class, lock::check);
        var error = assertThrows(ExecutionException.class, waiting::get);
        assertTrue(error.getMessage().contains("lost the queue position for orders"), error::getMessage);
        assertThrows(IllegalStateException.class, () -> bob.tryAcquire("orders"));
    }
}
