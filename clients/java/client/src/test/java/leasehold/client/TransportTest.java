package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests the limits of both transports. tests/clients/transport covers their behavior against real nodes. */
@Timeout(60)
class TransportTest {
    private final FakeCluster cluster = new FakeCluster(1);
    private final FakeCluster.Node node = cluster.nodes.get(0);
    private final AtomicInteger threadsLeft = new AtomicInteger(Integer.MAX_VALUE);
    private final ThreadFactory threads = task -> {
        if (threadsLeft.getAndDecrement() <= 0) {
            throw new OutOfMemoryError("unable to create native thread");
        }
        var thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    };
    private final Locks locks = new Locks(
            new Settings(
                    NodeAddress.parseList(node.address(), null),
                    AccessToken.NONE,
                    "",
                    "alice",
                    Duration.ofMinutes(1),
                    Duration.ZERO),
            new EventLoop(new Clock(), threads));

    @AfterEach
    void tearDown() {
        locks.close();
        cluster.close();
    }

    @Test
    void plainLongPollsAreBounded() throws Exception {
        node.supportsWebSocket = false;
        var held = locks.acquire("orders");
        var waiting = Stream.generate(locks.exclusive("orders")::acquireAsync)
                .limit(120)
                .toList();
        cluster.waitUntil(
                "all waiters are queued", () -> cluster.queueLength("orders") == 120 && cluster.longPolls() >= 99);
        assertTrue(cluster.peakLongPolls() <= 100, () -> cluster.peakLongPolls() + " long polls");
        waiting.forEach(future -> future.thenAccept(HeldLock::close));
        held.close();
        CompletableFuture.allOf(waiting.toArray(CompletableFuture<?>[]::new)).get();
    }

    @Test
    void oversizedRequestUsesPlainHttp() throws Exception {
        locks.exclusive("orders").metadata("x".repeat(WebSocket.BATCH_BYTES)).acquire();
        assertTrue(cluster.requests.get(0).isPlain());
    }

    @Test
    void closingClientClosesWebSocket() throws Exception {
        locks.acquire("orders").close();
        cluster.waitUntil("the WebSocket is open", () -> !node.port.webSockets.isEmpty());
        locks.close();
        cluster.waitUntil("the WebSocket is closed", node.port.webSockets::isEmpty);
    }

    /** Only {@code available} threads can start. The order is scheduler, DNS lookup, reader, writer, callback. */
    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void acquireRecoversFromThreadExhaustion(int available) throws Exception {
        threadsLeft.set(available);
        var lock = locks.exclusive("orders").acquireAsync();
        cluster.waitUntil("thread creation fails", () -> threadsLeft.get() < 0 || lock.isDone());
        threadsLeft.set(Integer.MAX_VALUE);
        lock.get().close();
    }

    @Test
    void boundedExecutorFreesSlotAfterFailure() {
        var hasThreads = new AtomicBoolean();
        var executor = new BoundedExecutor(1, task -> {
            if (!hasThreads.get()) {
                throw new OutOfMemoryError("unable to create native thread");
            }
            task.run();
        });
        var done = new ArrayList<String>();
        assertThrows(OutOfMemoryError.class, () -> executor.execute(() -> done.add("first")));
        hasThreads.set(true);
        assertThrows(ArithmeticException.class, () -> executor.execute(() -> Math.floorMod(1, 0)));
        executor.execute(() -> done.add("third"));
        assertEquals(List.of("third"), done);
    }
}
