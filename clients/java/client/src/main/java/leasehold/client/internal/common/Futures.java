package leasehold.client.internal.common;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/** Waits for futures without {@code completeOnTimeout}, whose timer thread would count as the application's. */
public final class Futures {
    private Futures() {}

    /** Waits until the future completes in any way, or the timeout in nanoseconds elapses. Preserves an interrupt. */
    public static void awaitUninterruptibly(Future<?> future, long timeout) {
        long deadline = System.nanoTime() + timeout;
        boolean isInterrupted = false;
        while (true) {
            try {
                future.get(deadline - System.nanoTime(), NANOSECONDS);
                break;
            } catch (ExecutionException | TimeoutException ended) {
                break;
            } catch (InterruptedException interrupted) {
                isInterrupted = true;
            }
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
