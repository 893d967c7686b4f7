package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the controls of the fake. tests/clients compares its behaviour with a node's. */
@Timeout(60)
class FakeLocksTest {
    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.locks();

    @Test
    void busyLockIsGrantedOnceFreed() throws Exception {
        fake.makeBusy("a");
        var waiter = locks.exclusive("a").callAsync(lock -> CompletableFuture.completedFuture(lock.isHeld()));
        assertEquals(
                "a is held by another-client, 1 waiting", locks.tryAcquire("a").toString());
        assertEquals(
                "a is held by another-client, 1 waiting",
                locks.tryAcquire("a", Duration.ofNanos(1)).toString());
        fake.makeFree("a");
        assertTrue(waiter.get());
    }

    @Test
    void lossIsVisibleAtOnceAndMakeFreeEndsLockDelay() throws Exception {
        var lock = locks.exclusive("a").lockDelay(Duration.ofMinutes(1)).acquire();
        fake.lose("a");
        assertFalse(lock.isHeld());
        assertThrows(IllegalStateException.class, () -> fake.lose("a"));
        assertFalse(locks.tryAcquire("a").isAcquired());
        fake.makeFree("a");
        locks.tryAcquire("a").lock().close();
    }
}
