package leasehold.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.List;
import java.util.Map;
import leasehold.client.Hold.State;
import org.junit.jupiter.api.Test;

/** Rules of the state machine that the shared vectors do not cover. */
class HoldTest {
    private static final Map<String, Object> HELD =
            Map.of("state", "held", "ttl_ms", 29_000L, "locks", List.of(Map.of("token", "7")));

    private static long ms(long time) {
        return MILLISECONDS.toNanos(time);
    }

    private static Hold waiting(int nodes, long deadline) {
        return new Hold(new Hold.Wish(Map.of("id", "1"), ms(30_000), true, deadline), nodes, 0);
    }

    @Test
    void aShortWaitTriesEveryNode() {
        var hold = waiting(2, ms(1));
        hold.failed(hold.next(0), "refused", ms(20));
        var second = hold.next(ms(20));
        assertNull(hold.next(ms(30)));
        hold.answered(second, 200, HELD, ms(40));
        assertEquals(State.HELD, hold.state());
    }

    @Test
    void aShortWaitForASilentNodeEndsLikeATryLock() {
        var hold = waiting(1, ms(1));
        hold.next(0);
        hold.next(ms(2_999));
        assertEquals(State.WAITING, hold.state());
        hold.next(ms(3_000));
        assertEquals("unreachable", hold.reason());
    }

    @Test
    void onlyTheFirstClosedConnectionIsRetriedOnTheSameNode() {
        var hold = waiting(2, Hold.NEVER);
        hold.disconnected(hold.next(0), "closed", ms(1));
        var second = hold.next(ms(1));
        assertEquals(0, second.node());
        hold.disconnected(second, "closed", ms(2));
        assertEquals(1, hold.next(ms(2)).node());
    }

    @Test
    void aWaitBehindAnUnconfirmedReleaseReportsTheOutage() {
        var hold = waiting(1, Hold.NEVER);
        hold.setAwaitingRelease(true);
        assertNull(hold.next(0));
        assertNull(hold.next(hold.wakeAt()));
        assertEquals("unreachable", hold.reason());
    }
}
