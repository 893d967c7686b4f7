package leasehold.spring.tests;

import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import leasehold.client.FakeLocks;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class LockProviderTest {
    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.builder().build();
    private final LeaseholdLockProvider provider = new LeaseholdLockProvider(locks);

    @AfterEach
    void tearDown() {
        locks.close();
        fake.close();
    }

    private static LockConfiguration reportConfiguration(Duration lockAtMostFor, Duration lockAtLeastFor) {
        return new LockConfiguration(Instant.now(), "report", lockAtMostFor, lockAtLeastFor);
    }

    @Test
    void longLockAtMostForDoesNotExtendTtl() {
        provider.lock(reportConfiguration(Duration.ofHours(3), Duration.ZERO)).orElseThrow();
        assertTrue(locks.leader("report").orElseThrow().remaining().toSeconds() <= 30);
    }

    @Test
    void lockAtLeastForIsMinimumHold() {
        provider.lock(reportConfiguration(Duration.ofHours(3), Duration.ofMinutes(5)))
                .orElseThrow()
                .unlock();
        assertEquals(1, locks.get("report").reservations().size());
    }

    @Test
    void taskKeepsLockWhenClientIsClosed() throws Exception {
        var lock = provider.lock(reportConfiguration(Duration.ofHours(3), Duration.ZERO))
                .orElseThrow();
        CompletableFuture.runAsync(locks::close, task -> new Thread(task).start())
                .get();
        assertTrue(holderToken(fake.locks(), "report") > 0);
        lock.unlock();
        assertEquals(0, holderToken(fake.locks(), "report"));
    }

    @Test
    void unlockAfterEnforcedLockAtMostForLeavesNextHolderAlone() throws Exception {
        var lock = LeaseholdLockProvider.enforcingLockAtMostFor(locks)
                .lock(reportConfiguration(Duration.ofMillis(20), Duration.ZERO))
                .orElseThrow();
        var next = locks.acquire("report");
        lock.unlock();
        assertEquals(next.token(), holderToken(fake.locks(), "report"));
    }

    @Test
    void tokenFollowsExtensionAndEndsWithUnlockByAnotherThread() throws Exception {
        var lock = provider.lock(configuration("extended")).orElseThrow();
        var extended = CompletableFuture.supplyAsync(() -> lock.extend(Duration.ofHours(1), Duration.ZERO))
                .get()
                .orElseThrow();
        assertEquals(holderToken(locks, "extended"), LeaseholdLockProvider.token("extended"));
        CompletableFuture.runAsync(extended::unlock).get();
        assertThrows(IllegalStateException.class, () -> LeaseholdLockProvider.token("extended"));
    }

    @Test
    void failedExtensionLeavesNoTokenInThread() throws Exception {
        var lock = LeaseholdLockProvider.enforcingLockAtMostFor(locks)
                .lock(new LockConfiguration(Instant.now(), "expired", Duration.ofMillis(20), Duration.ZERO))
                .orElseThrow();
        long token = LeaseholdLockProvider.token("expired");
        assertTrue(locks.acquire("expired").token() > token);
        assertEquals(token, LeaseholdLockProvider.token("expired"));
        assertTrue(lock.extend(Duration.ofHours(1), Duration.ZERO).isEmpty());
        assertThrows(IllegalStateException.class, () -> LeaseholdLockProvider.token("expired"));
    }

    @Test
    void lockThatIsLeftToExpireIsForgotten() throws Exception {
        LeaseholdLockProvider.enforcingLockAtMostFor(locks)
                .lock(new LockConfiguration(Instant.now(), "abandoned", Duration.ofMillis(20), Duration.ZERO));
        locks.acquire("abandoned");
        waitUntil(() -> {
            System.gc();
            provider.lock(configuration("next")).orElseThrow().unlock();
            try {
                LeaseholdLockProvider.token("abandoned");
                return false;
            } catch (IllegalStateException forgotten) {
                return true;
            }
        });
    }

    private static LockConfiguration configuration(String name) {
        return new LockConfiguration(Instant.now(), name, Duration.ofHours(1), Duration.ZERO);
    }

    @Test
    void taskCanExtendLock() {
        var configuration = reportConfiguration(Duration.ofMinutes(1), Duration.ZERO);
        var lock = provider.lock(configuration).orElseThrow();
        var extended = lock.extend(Duration.ofMinutes(2), Duration.ZERO).orElseThrow();
        assertTrue(provider.lock(configuration).isEmpty());
        extended.unlock();
        assertEquals(0, holderToken(fake.locks(), "report"));
    }
}
