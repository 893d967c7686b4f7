package leasehold.client.internal.common;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * Logs for the event loop on a separate thread, because a log handler can block, for example on a full pipe. Messages
 * are dropped while too many are pending.
 */
public final class BackgroundLog {
    private static final int PENDING_MAX = 1_024;
    private static final long FLUSH_MS_MAX = 200;
    private static final System.Logger LOGGER = System.getLogger("leasehold.client");
    private static final Executor WRITER = new ThreadPoolExecutor(
            0,
            1,
            1,
            MILLISECONDS,
            new LinkedBlockingQueue<>(PENDING_MAX),
            EventLoop.daemonThreadFactory(),
            new ThreadPoolExecutor.DiscardPolicy());

    private BackgroundLog() {}

    /** Waits briefly for the pending messages, which a halt of the JVM would drop. */
    public static void flush() {
        awaitBriefly(() -> {}, WRITER);
    }

    /**
     * Bypasses logging and {@code System.err}, which another shutdown hook may have closed. Waits only briefly if stderr
     * is blocked.
     */
    public static void printToStderr(String text) {
        Runnable print = () -> new PrintStream(new FileOutputStream(FileDescriptor.err), true).println(text);
        awaitBriefly(
                print, task -> EventLoop.daemonThreadFactory().newThread(task).start());
    }

    private static void awaitBriefly(Runnable task, Executor executor) {
        Futures.awaitUninterruptibly(CompletableFuture.runAsync(task, executor), MILLISECONDS.toNanos(FLUSH_MS_MAX));
    }

    /** {@code error} may be null. */
    public static void log(System.Logger.Level level, String message, Throwable error) {
        if (LOGGER.isLoggable(level)) {
            try {
                WRITER.execute(() -> LOGGER.log(level, message, error));
            } catch (OutOfMemoryError noThread) {
                // The message stays queued until a later one starts the thread.
            }
        }
    }
}
