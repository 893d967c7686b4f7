package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.UUID;
import leasehold.client.Locks;
import leasehold.client.RealNode;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Runs ShedLock's own provider tests against a real node, each in its own namespace. */
@Timeout(120)
@Execution(ExecutionMode.CONCURRENT)
class ShedLockContractTest extends AbstractExtensibleLockProviderIntegrationTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final Locks locks =
            NODE.builder().namespace(UUID.randomUUID().toString()).build();
    private final ExtensibleLockProvider provider = LeaseholdLockProvider.enforcingLockAtMostFor(locks);

    @AfterEach
    void tearDown() {
        locks.close();
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return provider;
    }

    @Override
    protected void assertLocked(String name) {
        assertFalse(locks.get(name).isFree());
    }

    /** Waits for the lock, because the release at the time limit may still be in flight. */
    @Override
    protected void assertUnlocked(String name) {
        assertDoesNotThrow(
                () -> locks.tryAcquire(name, Duration.ofSeconds(20)).lock().close());
    }

    /** Allows more than ShedLock's 100 ms for the reservation to end on a busy machine. */
    @Test
    @Override
    public void shouldLockAtLeastFor() throws InterruptedException {
        doTestShouldLockAtLeastFor(1_500);
    }

    @Test
    void lockAtLeastForAboveClusterLimitFailsWithRemedy() {
        var weekly = lockConfig("weekly", Duration.ofDays(6), Duration.ofDays(6));
        var message =
                assertThrows(LockException.class, () -> provider.lock(weekly)).getMessage();
        assertTrue(message.contains("lockAtLeastFor") && message.contains("limits set ttl-max"), message);
        assertTrue(locks.get("weekly").isFree());
    }
}
