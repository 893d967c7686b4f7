package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Tests the exit status that a release reports, for the endings that only Java has. */
@Timeout(60)
class ExitStatusTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final String name = UUID.randomUUID().toString();
    private final Locks locks = NODE.builder().build();

    @AfterEach
    void tearDown() {
        locks.close();
    }

    private Integer statusOfThrowing(LockRequest.Work<Exception> work) throws Exception {
        assertThrows(Throwable.class, () -> locks.run(name, work));
        return NODE.awaitExitStatus(name);
    }

    @Test
    void errorIsFailure() throws Exception {
        assertEquals(1, statusOfThrowing(lock -> {
            throw new AssertionError("a bug");
        }));
    }

    @Test
    void wrappedInterruptIsNoFailure() throws Exception {
        assertNull(statusOfThrowing(lock -> {
            throw new IllegalStateException(new InterruptedException());
        }));
    }

    @Test
    void cancellationOfAnotherFutureIsFailure() throws Exception {
        assertEquals(1, statusOfThrowing(lock -> {
            throw new CancellationException();
        }));
    }

    @Test
    void checkThatThrowsAfterCloseIsNoFailure() throws Exception {
        var held = new CompletableFuture<HeldLock>();
        assertThrows(
                LockLostException.class,
                () -> locks.run(name, lock -> {
                    held.complete(lock);
                    new Thread(locks::close).start();
                    lock.loss().join();
                    lock.check();
                }));
        held.get().close();
        assertNull(NODE.awaitExitStatus(name));
    }

    @Test
    void asyncTaskThatTimesOutIsFailure() throws Exception {
        var result = locks.exclusive(name)
                .callAsync(lock -> new CompletableFuture<Void>().orTimeout(1, TimeUnit.MILLISECONDS));
        assertThrows(ExecutionException.class, result::get);
        assertEquals(1, NODE.awaitExitStatus(name));
    }

    @Test
    void asyncTaskThatCallerCancelsIsNoFailure() throws Exception {
        var started = new CompletableFuture<Void>();
        var task = new CompletableFuture<Void>();
        var result = locks.exclusive(name).callAsync(lock -> {
            started.complete(null);
            return task;
        });
        started.get();
        result.cancel(false);
        task.cancel(false);
        assertNull(NODE.awaitExitStatus(name));
    }

    @Test
    void failureSurvivesDelayedRelease() throws Exception {
        assertEquals(1, statusOfThrowing(lock -> {
            lock.closeAfter(Duration.ofSeconds(2));
            throw new IOException("the work failed");
        }));
    }

    @Test
    void asyncTaskThatCompletesIsSuccess() throws Exception {
        locks.exclusive(name).callAsync(CompletableFuture::completedFuture).get();
        assertEquals(0, NODE.awaitExitStatus(name));
    }

    @Test
    void tryWithResourcesThatThrowsHasNoStatus() throws Exception {
        assertThrows(IOException.class, () -> {
            try (var lock = locks.acquire(name)) {
                throw new IOException("the work under " + lock + " failed");
            }
        });
        assertNull(NODE.awaitExitStatus(name));
    }

    @Test
    void tryWithResourcesReportsLoss() throws Exception {
        assertThrows(LockLostException.class, () -> {
            try (var lock = locks.exclusive(name).maxHold(Duration.ofMillis(1)).acquire()) {
                lock.loss().join();
            }
        });
        assertEquals(76, NODE.awaitExitStatus(name));
    }

    @Test
    void timeLimitReportsLoss() throws Exception {
        locks.acquire(name).expireAfter(Duration.ofMillis(1));
        assertEquals(76, NODE.awaitExitStatus(name));
    }
}
