package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import org.junit.jupiter.api.Test;

class FakeLocksTest extends Scenarios {
    private final FakeLocks fake = new FakeLocks();

    @Override
    Locks.Builder builder() {
        return fake.builder();
    }

    @Override
    void forceRelease(String name, long token) {
        fake.makeFree(name);
    }

    @Test
    void busyLockIsGrantedOnceFreed() throws Exception {
        fake.makeBusy("a");
        assertEquals("a is held by another-client", alice.tryAcquire("a").toString());
        var waiter = alice.exclusive("a").acquireAsync();
        assertEquals(1, alice.get("a").waiters());
        fake.makeFree("a");
        waiter.get().close();
    }

    @Test
    void lossIsVisibleAtOnce() throws Exception {
        var lock = alice.acquire("a");
        fake.lose("a");
        assertFalse(lock.isHeld());
        assertThrows(IllegalStateException.class, () -> fake.lose("a"));
    }
}
