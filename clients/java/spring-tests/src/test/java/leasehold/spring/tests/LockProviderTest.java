package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import leasehold.client.CapturedLog;
import leasehold.client.FakeCluster;
import leasehold.client.FakeLocks;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class LockProviderTest {
    private final FakeCluster cluster = new FakeCluster(1);
    private final Locks locks = Locks.builder().nodes(cluster.addresses()).build();
    private final LeaseholdLockProvider provider = new LeaseholdLockProvider(locks);

    @AfterEach
    void tearDown() {
        locks.close();
        cluster.close();
    }

    private static LockConfiguration reportConfiguration(Duration lockAtMostFor, Duration lockAtLeastFor) {
        return new LockConfiguration(Instant.now(), "report", lockAtMostFor, lockAtLeastFor);
    }

    @Test
    void lockIsExclusiveUntilUnlocked() {
        var configuration = reportConfiguration(Duration.ofHours(3), Duration.ZERO);
        var lock = provider.lock(configuration).orElseThrow();
        assertTrue(provider.lock(configuration).isEmpty());
        lock.unlock();
        provider.lock(configuration).orElseThrow().unlock();
    }

    @Test
    void longLockAtMostForDoesNotExtendTtl() {
        provider.lock(reportConfiguration(Duration.ofHours(3), Duration.ZERO)).orElseThrow();
        assertEquals(30_000L, cluster.requests.get(0).body().get("ttl_ms"));
    }

    @Test
    void lockAtLeastForIsMinimumHold() {
        try (var fake = new FakeLocks()) {
            var configuration = reportConfiguration(Duration.ofHours(3), Duration.ofMinutes(5));
            new LeaseholdLockProvider(fake.locks())
                    .lock(configuration)
                    .orElseThrow()
                    .unlock();
            assertEquals(1, fake.locks().get("report").reservations().size());
        }
    }

    @Test
    void lockAtLeastForFallsBackWithOneWarningOnOlderCluster() {
        cluster.nodes.get(0).rejectsMinHold = true;
        try (var log = new CapturedLog("raise-level")) {
            var configuration = reportConfiguration(Duration.ofHours(3), Duration.ofMinutes(5));
            provider.lock(configuration).orElseThrow().unlock();
            long ttl = (Long)
                    cluster.requests.get(cluster.requests.size() - 1).body().get("ttl_ms");
            assertTrue(ttl > 200_000 && ttl <= 300_000, () -> "ttl_ms: " + ttl);
            assertTrue(provider.lock(configuration).isEmpty());
            assertEquals(1, log.messages.size());
        }
    }

    @Test
    void taskKeepsLockWhenClientIsClosed() throws Exception {
        var lock = provider.lock(reportConfiguration(Duration.ofHours(3), Duration.ZERO))
                .orElseThrow();
        CompletableFuture.runAsync(locks::close, task -> new Thread(task).start())
                .get();
        assertTrue(cluster.holderToken("report") > 0);
        lock.unlock();
        assertEquals(0, cluster.holderToken("report"));
    }

    @Test
    void unlockAfterEnforcedLockAtMostForLeavesNextHolderAlone() throws Exception {
        var lock = LeaseholdLockProvider.enforcingLockAtMostFor(locks)
                .lock(reportConfiguration(Duration.ofMillis(20), Duration.ZERO))
                .orElseThrow();
        var next = locks.acquire("report");
        lock.unlock();
        assertEquals(next.token(), cluster.holderToken("report"));
    }

    @Test
    void taskCanExtendLock() {
        var configuration = reportConfiguration(Duration.ofMinutes(1), Duration.ZERO);
        var lock = provider.lock(configuration).orElseThrow();
        var extended = lock.extend(Duration.ofMinutes(2), Duration.ZERO).orElseThrow();
        assertTrue(provider.lock(configuration).isEmpty());
        extended.unlock();
        assertEquals(0, cluster.holderToken("report"));
    }
}
