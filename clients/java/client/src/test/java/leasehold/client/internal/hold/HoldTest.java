package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.selection.Constants;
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
