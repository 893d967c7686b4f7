package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.List;
import java.util.Map;
import leasehold.client.Hold.State;
import org.junit.jupiter.api.Test;

/** Tests state machine rules that the shared vectors do not cover. */
class HoldTest {
    private static final Map<String, Object> HELD =
            Map.of("state", "held", "ttl_ms", 29_000L, "locks", List.of(Map.of("token", "7")));

    private static long ms(long time) {
        return MILLISECONDS.toNanos(time);
    }

    private static Hold waitingHold(int nodes, long deadline) {
        return new Hold(new Hold.Spec(Map.of("id", "1"), ms(30_000), true, deadline), nodes, 0);
    }

    @Test
    void shortWaitTriesEveryNode() {
        var hold = waitingHold(2, ms(1));
        hold.onFailure(hold.nextRequest(0), "refused", ms(20));
        var second = hold.nextRequest(ms(20));
        assertNull(hold.nextRequest(ms(30)));
        hold.onResponse(second, 200, HELD, ms(40));
        assertEquals(State.HELD, hold.state());
    }

    @Test
    void shortWaitOnUnresponsiveNodeFailsAfterThreeSeconds() {
        var hold = waitingHold(1, ms(1));
        hold.nextRequest(0);
        hold.nextRequest(ms(2_999));
        assertEquals(State.WAITING, hold.state());
        hold.nextRequest(ms(3_000));
        assertEquals("unreachable", hold.reason());
    }

    @Test
    void onlyFirstDisconnectIsRetriedOnSameNode() {
        var hold = waitingHold(2, Hold.NEVER);
        hold.onDisconnect(hold.nextRequest(0), "closed", ms(1));
        var second = hold.nextRequest(ms(1));
        assertEquals(0, second.node());
        hold.onDisconnect(second, "closed", ms(2));
        assertEquals(1, hold.nextRequest(ms(2)).node());
    }

    @Test
    void waitBlockedByUnconfirmedReleaseFailsAsUnreachable() {
        var hold = waitingHold(1, Hold.NEVER);
        hold.setAwaitingRelease(true);
        assertNull(hold.nextRequest(0));
        assertNull(hold.nextRequest(hold.wakeAt()));
        assertEquals("unreachable", hold.reason());
    }
}
