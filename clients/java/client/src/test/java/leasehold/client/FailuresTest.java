package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.BindException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests that a lock either survives node failures and machine suspends, or is reported as lost. */
@Timeout(60)
class FailuresTest {
    private final FakeCluster cluster = new FakeCluster(3);
    private final AtomicLong suspendedNanos = new AtomicLong();
    private final Locks locks = newClient(cluster.addresses());

    /** Returns a client whose wall clock can be advanced to simulate a suspend. */
    private Locks newClient(String... addresses) {
        var settings = new Settings(
                NodeAddress.parseList(String.join(",", addresses), null),
                AccessToken.NONE,
                "",
                "alice",
                Duration.ofSeconds(6),
                Duration.ZERO);
        return new Locks(
                settings, new EventLoop(new Clock(System::nanoTime, () -> System.nanoTime() + suspendedNanos.get())));
    }

    @AfterEach
    void tearDown() { // Leaves the client open, because closing it would block on releases to stopped nodes.
        cluster.close();
    }

    private FakeCluster.Node firstContactedNode() {
        return cluster.requests.get(0).node();
    }

    private boolean hasFailedOver() {
        return cluster.requests.stream().anyMatch(request -> request.node() != firstContactedNode());
    }

    @Test
    void portOfStoppedNodeStaysReserved() throws Exception {
        var node = cluster.nodes.get(0);
        var address = new InetSocketAddress(
                "127.0.0.1", Integer.parseInt(node.address().split(":")[1]));
        node.stop();
        try (var other = new Socket()) {
            assertThrows(BindException.class, () -> other.bind(address));
        }
    }

    @Test
    void lockSurvivesNodeCrash() throws Exception {
        try (var lock = locks.acquire("orders")) {
            firstContactedNode().stop();
            cluster.waitUntil("the client fails over", this::hasFailedOver);
            lock.check();
        }
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void lockSurvivesHungNode() throws Exception {
        try (var lock = locks.acquire("orders")) {
            firstContactedNode().mode = FakeCluster.Mode.HANG;
            cluster.waitUntil("the client fails over", this::hasFailedOver);
            lock.check();
        }
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void acquireSkipsLeaderlessNodeAndHtmlResponse() throws Exception {
        locks.acquire("orders").close();
        int first = cluster.nodes.indexOf(firstContactedNode());
        cluster.nodes.get(first).respondWith(503, "{\"reason\": \"NO_LEADER\", \"message\": \"node 2 is silent\"}");
        cluster.nodes.get((first + 1) % 3).respondWith(200, "<html>Please log in</html>");
        try (var lock = locks.acquire("orders")) {
            lock.check();
        }
    }

    @Test
    void lockExpiresWhenAllNodesAreDown() throws Exception {
        var lock = locks.exclusive("orders").ttl(Duration.ofSeconds(2)).acquire();
        cluster.nodes.forEach(FakeCluster.Node::stop);
        var loss = lock.loss().get();
        assertEquals(Loss.Reason.EXPIRED, loss.reason());
        assertTrue(loss.toString().contains("not renewed in time (http://127.0.0.1:"), loss.toString());
        assertThrows(LockLostException.class, lock::check);
        lock.close(); // Does not throw, because check() already reported the loss.
    }

    @Test
    void lockExpiresDuringSuspend() throws Exception {
        try (var lock = locks.acquire("orders")) {
            suspendedNanos.addAndGet(Duration.ofHours(1).toNanos());
            assertFalse(lock.isHeld());
            assertEquals(Loss.Reason.EXPIRED, lock.loss().get().reason());
            assertThrows(LockLostException.class, lock::check);
        }
    }

    @Test
    void lossAfterSuspendIsReportedWithoutPolling() throws Exception {
        var lock = locks.acquire("orders");
        var loss = lock.loss();
        suspendedNanos.addAndGet(Duration.ofHours(1).toNanos());
        assertEquals(Loss.Reason.EXPIRED, loss.get().reason());
        assertThrows(LockLostException.class, lock::close);
    }

    @Test
    void tryAcquireThrowsWhenAllNodesAreDown() {
        cluster.nodes.forEach(FakeCluster.Node::stop);
        var error = assertThrows(ClusterUnavailableException.class, () -> locks.tryAcquire("orders"));
        assertTrue(
                error.getMessage().matches("cannot acquire orders: http://127.*connection refused.*"),
                error::getMessage);
    }

    @Test
    void rejectedRequestThrowsWithReason() {
        cluster.nodes.forEach(
                node -> node.respondWith(401, "{\"reason\": \"TOKEN_NEEDED\", \"message\": \"no token\"}"));
        var error = assertThrows(RequestRejectedException.class, () -> locks.acquire("orders"));
        assertEquals("TOKEN_NEEDED", error.reason());
        assertEquals("cannot acquire orders: no token (TOKEN_NEEDED)", error.getMessage());
    }
}
