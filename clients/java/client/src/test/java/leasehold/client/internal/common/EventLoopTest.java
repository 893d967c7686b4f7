package leasehold.client.internal.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.PrintStream;
import java.nio.channels.Channels;
import java.nio.channels.Pipe;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Phaser;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class EventLoopTest {
    private final EventLoop loop = new EventLoop(new Clock());

    @Test
    void runReturnsEvenIfLoopNeverGoesIdle() throws Exception {
        var returned = new CompletableFuture<Void>();
        var ended = new CompletableFuture<Void>();
        loop.run(new Runnable() {
            @Override
            public void run() {
                loop.run(returned.isDone() ? () -> ended.complete(null) : this);
            }
        });
        returned.complete(null);
        ended.get();
    }

    @Test
    void timersFireInOrderAfterRescheduleAndCancel() throws Exception {
        var order = new ArrayList<String>();
        var ended = new CompletableFuture<Void>();
        loop.run(() -> {
            var moved = loop.newTimer(() -> order.add("moved"));
            var cancelled = loop.newTimer(() -> order.add("cancelled"));
            moved.setAt(Clock.NEVER / 2);
            cancelled.setAt(0);
            loop.newTimer(() -> ended.complete(null)).setAt(3);
            loop.newTimer(() -> order.add("first")).setAt(1);
            moved.setAt(2);
            cancelled.cancel();
        });
        ended.get();
        assertEquals(List.of("first", "moved"), order);
    }

    @Test
    void logBlockedOnFullPipeDoesNotBlockLoop() throws Exception {
        var pipe = Pipe.open();
        var out = new PrintStream(Channels.newOutputStream(pipe.sink()));
        var logger = Logger.getLogger("leasehold.client");
        var failure = new IllegalStateException();
        // A filter runs on the same thread as the handlers, and can also keep the message off the console.
        logger.setFilter(entry -> {
            if (entry.getThrown() != failure) {
                return true; // Another test may be waiting for it.
            }
            out.print("more than a pipe holds".repeat(100_000));
            return false;
        });
        try (var reader = Channels.newInputStream(pipe.source())) {
            loop.run(() -> {
                throw failure;
            });
            assertEquals(1, reader.readNBytes(1).length);
            var ran = new CompletableFuture<Void>();
            loop.run(() -> ran.complete(null));
            ran.get();
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    void boundedExecutorFreesSlotAfterFailure() {
        var noThreads = new BoundedExecutor(1, task -> {
            throw new OutOfMemoryError("unable to create native thread");
        });
        for (int attempt = 0; attempt < 2; attempt++) {
            assertThrows(OutOfMemoryError.class, () -> noThreads.execute(() -> {}));
        }
    }

    @Test
    void blockingCallbacksRunConcurrently() throws Exception {
        var callbacks = new CallbackExecutor(loop);
        var all = new Phaser(21);
        for (int task = 0; task < 20; task++) {
            callbacks.execute(all::arriveAndAwaitAdvance);
        }
        all.awaitAdvanceInterruptibly(all.arrive());
    }
}
