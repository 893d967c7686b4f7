package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import leasehold.client.FakeCluster;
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
    void shortTaskKeepsLockForLockAtLeastFor() {
        var configuration = reportConfiguration(Duration.ofHours(3), Duration.ofMinutes(5));
        provider.lock(configuration).orElseThrow().unlock();
        assertTrue(provider.lock(configuration).isEmpty());
        long ttl = (Long) cluster.requests.get(1).body().get("ttl_ms");
        assertTrue(ttl > 200_000 && ttl <= 300_000, () -> "ttl_ms: " + ttl);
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
