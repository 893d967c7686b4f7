package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.UUID;
import leasehold.client.Locks;
import leasehold.client.RealNode;
import leasehold.shedlock.LeaseholdLockProvider;
import leasehold.spring.integration.LeaseholdLockRegistry;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;

/** Tests what the lock's history shows for the tasks of Spring Integration and ShedLock. */
@Timeout(60)
class ExitStatusTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private static final CheckedCallable<Void, IOException> FAILING = () -> {
        throw new IOException("the task failed");
    };

    private final String name = UUID.randomUUID().toString();
    private final Locks locks = NODE.builder().build();
    private final LeaseholdLockRegistry registry = new LeaseholdLockRegistry(locks);

    @AfterEach
    void tearDown() {
        locks.close();
    }

    @ParameterizedTest
    @ValueSource(strings = {"callable", "runnable", "timed callable", "timed runnable"})
    void executeLockedReportsException(String form) throws Exception {
        CheckedRunnable<IOException> runnable = FAILING::call;
        var wait = Duration.ofMinutes(1);
        assertThrows(IOException.class, () -> {
            switch (form) {
                case "callable" -> registry.executeLocked(name, FAILING);
                case "runnable" -> registry.executeLocked(name, runnable);
                case "timed callable" -> registry.executeLocked(name, wait, FAILING);
                default -> registry.executeLocked(name, wait, runnable);
            }
        });
        assertEquals(1, NODE.awaitExitStatus(name));
    }

    @Test
    void exceptionOfNestedTaskDoesNotCount() throws Exception {
        registry.executeLocked(
                name, () -> assertThrows(IOException.class, () -> registry.executeLocked(name, FAILING)));
        assertEquals(0, NODE.awaitExitStatus(name));
    }

    @Test
    void taskThatExceedsLockAtMostForIsFailure() throws Exception {
        LeaseholdLockProvider.enforcingLockAtMostFor(locks)
                .lock(new LockConfiguration(Instant.now(), name, Duration.ofMillis(1), Duration.ZERO))
                .orElseThrow();
        assertEquals(76, NODE.awaitExitStatus(name));
    }
}
