package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class WatchFailoverTest {
    private static final FakePort.Response GONE =
            new FakePort.Response(410, Json.write(Map.of("reason", "REVISION_GONE")));

    private final FakeCluster cluster = new FakeCluster(3);
    private final Locks locks =
            new Locks.Builder(Map.of()).nodes(cluster.addresses()).build();
    private Iterator<LockEvent> events;

    @BeforeEach
    void setUp() {
        cluster.nodes.forEach(node -> node.onWatch = after -> after == null ? startAt("1") : eventAfter(after));
        events = locks.watch("a").iterator();
        assertEquals("2", events.next().revision());
    }

    @AfterEach
    void tearDown() {
        locks.close();
        cluster.close();
    }

    private static FakePort.Response startAt(String revision) {
        return new FakePort.Response(200, Json.write(Map.of("events", List.of(), "revision", revision)));
    }

    private static FakePort.Response eventAfter(Object after) {
        var revision = Long.toString(Long.parseLong((String) after) + 1);
        var event = Map.of("type", "granted", "revision", revision);
        return new FakePort.Response(200, Json.write(Map.of("events", List.of(event), "revision", revision)));
    }

    @Test
    void watchResumesOnNodeThatHasTheEvents() {
        cluster.nodes.get((locks.node() + 1) % 3).onWatch = after -> GONE;
        cluster.nodes.get(locks.node()).stop();
        assertEquals("3", events.next().revision());
    }

    @Test
    void watchRetriesThroughOutage() throws Exception {
        cluster.nodes.forEach(node -> node.respondWith(503, ""));
        var next = CompletableFuture.supplyAsync(events::next);
        cluster.waitUntil("every node has failed twice", () -> cluster.requestCount("/v1/watch") > 8);
        cluster.nodes.get(0).mode = FakeCluster.Mode.HEALTHY;
        assertEquals("3", next.get().revision());
    }

    @Test
    void gapIsDeliveredIfNoNodeHasTheEvents() {
        cluster.nodes.forEach(node ->
                node.onWatch = after -> after == null ? startAt("7") : after.equals("2") ? GONE : eventAfter(after));
        assertEquals(LockEvent.Type.GAP, events.next().type());
        assertEquals("8", events.next().revision());
    }
}
