package leasehold.client;

import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.nio.channels.ClosedByInterruptException;
import java.util.concurrent.CancellationException;
import java.util.stream.Stream;

/** Distinguishes a canceled task from one that has failed. */
final class Cancellations {
    /** A chain of causes can be circular. */
    private static final int CAUSES_MAX = 32;

    private Cancellations() {}

    /**
     * Returns whether an exception or one of its causes only reports that the task was canceled.
     *
     * <p>An interrupt is itself such a request. The other signals may also come from a future or a lock that the task
     * uses, so they count only if {@code isStopRequested}.
     */
    static boolean isCancellation(Throwable error, boolean isStopRequested) {
        return Stream.iterate(error, cause -> cause != null, Throwable::getCause)
                .limit(CAUSES_MAX)
                .anyMatch(cause -> isInterrupt(cause) || isStopRequested && isStopSignal(cause));
    }

    private static boolean isInterrupt(Throwable error) {
        return error instanceof InterruptedException || error instanceof ClosedByInterruptException;
    }

    private static boolean isStopSignal(Throwable error) {
        return error instanceof CancellationException
                || error instanceof InterruptedIOException && !(error instanceof SocketTimeoutException)
                || error instanceof LockLostException lost && lost.loss().reason() == Loss.Reason.RELEASED;
    }
}
