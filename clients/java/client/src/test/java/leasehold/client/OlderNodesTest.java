package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests features that need newer nodes, or a higher format level, than the cluster has. */
@Timeout(60)
class OlderNodesTest {
    private final FakeCluster cluster = new FakeCluster(1);
    private final Locks locks =
            new Locks.Builder(Map.of()).nodes(cluster.addresses()).build();

    @AfterEach
    void tearDown() {
        locks.close();
        cluster.close();
    }

    private void assertMinimumHoldIsRejected() {
        var error = assertThrows(
                RequestRejectedException.class, locks.exclusive("a").minHold(Duration.ofHours(1))::acquire);
        assertEquals("LEVEL_TOO_LOW", error.reason());
        assertTrue(error.getMessage().contains("leasehold cluster raise-level"), error::getMessage);
    }

    @Test
    void grantWithoutEchoOfMinimumHoldIsReleased() throws Exception {
        assertMinimumHoldIsRejected();
        cluster.waitUntil("the grant is released", () -> cluster.requestCount("/v1/release") > 0);
    }

    @Test
    void rejectedMinimumHoldRecommendsUpgrade() {
        var node = cluster.nodes.get(0);
        node.respondWith(
                400, Json.write(Map.of("reason", "INVALID_FIELD", "message", "min_hold_ms: not a known field")));
        assertMinimumHoldIsRejected();
        node.respondWith(503, Json.write(Map.of("reason", "LEVEL_TOO_LOW")));
        assertMinimumHoldIsRejected();
    }

    @Test
    void unusedOptionsAreOmittedAndSlotIsAbsent() throws Exception {
        assertTrue(locks.permits("a", 1, 2)
                .minHold(Duration.ZERO)
                .value("")
                .acquire()
                .slot()
                .isEmpty());
        assertTrue(Collections.disjoint(cluster.requests.get(0).body().keySet(), Set.of("value", "min_hold_ms")));
    }

    @Test
    void watchRecommendsUpgrade() {
        cluster.nodes.get(0).respondWith(404, "");
        var error = assertThrows(RequestRejectedException.class, () -> locks.watch("a"));
        assertTrue(error.getMessage().contains("upgrade the nodes"), error::getMessage);
    }
}
