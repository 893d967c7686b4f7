package leasehold.spring.tests;

import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import leasehold.client.FakeLocks;
import leasehold.client.LockLostException;
import leasehold.client.Locks;
import leasehold.spring.integration.LeaseholdLockRegistry;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

@Timeout(60)
class LockRegistryTest {
    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.builder().build();
    private final LeaseholdLockRegistry registry = new LeaseholdLockRegistry(locks, "app/");

    @AfterEach
    void tearDown() {
        locks.close();
        fake.close();
    }

    @Test
    void lockIsReentrant() throws Exception {
        var lock = registry.obtain("group");
        lock.lock();
        assertTrue(lock.tryLock());
        assertSame(lock, registry.obtain("group"));
        assertFalse(CompletableFuture.supplyAsync(lock::tryLock).get());
        assertFalse(locks.tryAcquire("app/group").isAcquired());
        lock.unlock();
        assertTrue(holderToken(fake.locks(), "app/group") > 0);
        lock.unlock();
        assertEquals(0, holderToken(fake.locks(), "app/group"));
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void executeLockedHoldsLockDuringTask() throws Exception {
        long token =
                registry.executeLocked("group", Duration.ofSeconds(5), () -> holderToken(fake.locks(), "app/group"));
        assertTrue(token > 0);
        assertEquals(0, holderToken(fake.locks(), "app/group"));
    }

    @Test
    void tokenBelongsToThreadUntilLastUnlock() throws Exception {
        var lock = registry.obtain(7);
        assertThrows(IllegalMonitorStateException.class, () -> registry.token(7));
        lock.lock();
        long token = holderToken(locks, "app/7");
        assertTrue(lock.tryLock());
        assertEquals(token, registry.token(7));
        assertEquals(token, registry.executeLocked(7, () -> registry.token(7)));
        CompletableFuture.runAsync(() -> assertThrows(IllegalMonitorStateException.class, () -> registry.token(7)))
                .get();
        lock.unlock();
        assertEquals(token, registry.token(7));
        lock.unlock();
        assertThrows(IllegalMonitorStateException.class, () -> registry.token(7));
    }

    @Test
    void reentryIntoLostLockFailsUntilLastUnlock() {
        var lock = registry.obtain("group");
        lock.lock();
        lock.lock();
        long token = registry.token("group");
        fake.lose("app/group");
        for (int holds = 2; holds > 0; holds--) {
            assertThrows(LockLostException.class, lock::tryLock);
            assertThrows(LockLostException.class, lock::lock);
            assertFalse(CompletableFuture.supplyAsync(lock::tryLock, task -> new Thread(task).start())
                    .join());
            assertEquals(token, registry.token("group"));
            if (holds > 1) {
                lock.unlock();
            }
        }
        assertThrows(LockLostException.class, lock::unlock);
        assertThrows(IllegalMonitorStateException.class, () -> registry.token("group"));
        lock.lock();
        assertTrue(registry.token("group") > token);
    }

    @Test
    void unlockAfterLossThrows() throws Exception {
        var lock = registry.obtain("group");
        lock.lock();
        var waiter = CompletableFuture.supplyAsync(
                locks.exclusive("app/group")::acquireUninterruptibly, task -> new Thread(task).start());
        waitUntil(() -> locks.get("app/group").waiters() == 1);
        fake.lose("app/group");
        waiter.get();
        assertThrows(LockLostException.class, lock::unlock);
        lock.tryLock(0, TimeUnit.SECONDS);
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        waiter.get().close();
    }

    @Test
    void leaderIsRevokedOnLossAndReelected() throws Exception {
        List<String> events = new CopyOnWriteArrayList<>();
        var candidate = new DefaultCandidate("me", "leader") {
            @Override
            public void onGranted(Context context) {
                events.add("granted");
            }

            @Override
            public void onRevoked(Context context) {
                events.add("revoked");
            }
        };
        var initiator = new LockRegistryLeaderInitiator(registry, candidate);
        initiator.setHeartBeatMillis(50);
        initiator.setBusyWaitMillis(10);
        initiator.start();
        waitUntil(() -> events.size() == 1);
        fake.lose("app/leader");
        waitUntil(() -> events.size() == 3);
        initiator.stop();
        waitUntil(() -> events.size() == 4 && holderToken(fake.locks(), "app/leader") == 0);
        assertEquals(List.of("granted", "revoked", "granted", "revoked"), events);
    }

    @Test
    void lossCanBeReportedAsConcurrentModification() {
        registry.setConcurrentModificationOnLoss(true);
        var lock = registry.obtain("group");
        lock.lock();
        fake.lose("app/group");
        var error = assertThrows(ConcurrentModificationException.class, lock::unlock);
        assertInstanceOf(LockLostException.class, error.getCause());
        assertTrue(lock.tryLock());
    }

    @Test
    void lockWithExplicitTtlExpires() throws Exception {
        var lock = registry.obtain("group");
        lock.lock(Duration.ofMillis(20));
        locks.acquire("app/group");
        assertThrows(IllegalStateException.class, () -> registry.renewLock("group"));
        assertThrows(LockLostException.class, lock::unlock);
        assertThrows(IllegalMonitorStateException.class, () -> registry.renewLock("group"));
    }

    @Test
    void renewLockReplacesTtl() throws Exception {
        var lock = registry.obtain("group");
        assertTrue(lock.tryLock(Duration.ZERO, Duration.ofDays(2)));
        registry.renewLock("group", Duration.ofMillis(500));
        locks.exclusive("app/group").acquire().close();
        assertThrows(LockLostException.class, lock::unlock);
    }

    @Test
    void renewalSchedulerKeepsLockPastExplicitTtl() {
        registry.setRenewalTaskScheduler(new ThreadPoolTaskScheduler());
        registry.obtain("group").lock(Duration.ofNanos(1));
        registry.expireUnusedOlderThan(0);
        assertFalse(locks.tryAcquire("app/group").isAcquired());
        registry.obtain("group").unlock();
    }
}
