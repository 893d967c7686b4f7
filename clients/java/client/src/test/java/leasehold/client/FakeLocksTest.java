package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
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
    void waitersAreGrantedByPriorityThenArrival() throws Exception {
        fake.makeBusy("deploy");
        var tokens = Stream.of(-1, 0, 7, 7)
                .map(priority -> locks.exclusive("deploy")
                        .priority(priority)
                        .callAsync(lock -> CompletableFuture.completedFuture(lock.token())))
                .toList();
        assertEquals(4, locks.get("deploy").waiters());
        fake.makeFree("deploy");
        assertEquals(
                List.of(5L, 4L, 2L, 3L),
                tokens.stream().map(CompletableFuture::join).toList());
    }

    @Test
    void grantNamesTheSlotsOfEachLock() throws Exception {
        try (var lock = locks.permits("gpus", 2, 4)
                .permits("disks", 1, 4)
                .exclusive("model")
                .acquire()) {
            assertEquals(List.of(0, 1), lock.slots());
            assertEquals(List.of(0), lock.slots("disks"));
            assertEquals(List.of(), lock.slots("model"));
            assertEquals(OptionalInt.empty(), lock.slot());
            assertEquals(OptionalInt.of(0), lock.slot("disks"));
        }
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
