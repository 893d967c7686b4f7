package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Response;
import org.junit.jupiter.api.Test;

/** Tests rules that the shared vectors do not cover. */
class HoldTest {
    private final Hold hold =
            new Hold(new HoldSpec(Map.of("id", "1"), SECONDS.toNanos(30), true, Clock.NEVER, Clock.NEVER), 0);

    @Test
    void waitBlockedByUnconfirmedReleaseFailsAsUnreachable() {
        hold.isAwaitingRelease = true;
        assertNull(hold.nextRequest(0));
        assertNull(hold.nextRequest(hold.wakeAt()));
        assertEquals("unreachable", hold.reason());
    }

    @Test
    void renewalsKeepTheirIntervalUntilMaximumHold() {
        var limited = new Hold(
                new HoldSpec(Map.of("id", "1"), SECONDS.toNanos(20), true, Clock.NEVER, SECONDS.toNanos(12)), 0);
        limited.mayLongPoll = false;
        var grant = Map.of("state", "held", "ttl_ms", 20_000L, "locks", List.of(Map.of("token", "7")));
        for (int second : List.of(0, 5, 10)) {
            long now = SECONDS.toNanos(second);
            assertEquals(now, limited.wakeAt());
            limited.onResponse(limited.nextRequest(now), new Response(200, Fields.of(grant), ""), now);
        }
        assertEquals(SECONDS.toNanos(12), limited.wakeAt());
    }

    @Test
    void tooManyPendingReleasesDelayUnrelatedAcquires() {
        var releases = new PendingReleases();
        var oldest = releases.add(List.of("oldest"));
        for (int count = 1; count < Constants.PENDING_RELEASES_MAX; count++) {
            assertNull(releases.blockersOf(List.of("a")));
            releases.add(List.of("lock-" + count));
        }
        var blockers = releases.blockersOf(List.of("a"));
        assertFalse(blockers.isDone());
        oldest.complete(null);
        assertTrue(blockers.isDone());
    }
}
