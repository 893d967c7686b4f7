package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Queue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.connection.Query;
import leasehold.client.internal.hold.Engine;

/**
 * A stream of changes, in order and without duplicates. It resumes on another node after a failure, and retries through
 * outages. One thread at a time may read it, and any thread may close it.
 *
 * <p>Changes are fetched as they are read, so a slow reader does not accumulate them in memory.
 */
public final class Watch<T> implements Iterable<T>, AutoCloseable {
    /** The protocol of a watch. Only the reading thread calls it. */
    interface Source<T> {
        Query nextQuery();

        /** Advances past a response, and returns the items to deliver. */
        List<T> apply(Fields response);
    }

    private final Engine engine;
    private final Source<T> source;
    private final Queue<T> items;
    private volatile Query query;
    private volatile boolean isClosed;

    Watch(Engine engine, Source<T> source, Fields firstResponse) {
        this.engine = engine;
        this.source = source;
        items = new ArrayDeque<>(source.apply(firstResponse));
    }

    /**
     * Returns the next change, or null if the timeout elapses or the watch is closed.
     *
     * @throws RequestRejectedException if the cluster rejects the watch, for example after its token is revoked
     */
    public T poll(Duration timeout) throws InterruptedException {
        return awaitItem(Clock.clampedNanos(timeout)) ? items.remove() : null;
    }

    /**
     * Returns an iterator that blocks until the next change. It ends when the watch is closed, or when the thread is
     * interrupted, which leaves the interrupt status set.
     */
    @Override
    public Iterator<T> iterator() {
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                try {
                    return awaitItem(Clock.NEVER);
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                    return false;
                }
            }

            @Override
            public T next() {
                if (items.isEmpty() && !hasNext()) {
                    throw new NoSuchElementException("the watch is closed, or the thread was interrupted");
                }
                return items.remove();
            }
        };
    }

    /** Returns whether this watch or its client has been closed. */
    public boolean isClosed() {
        return isClosed || engine.isClosed();
    }

    /** Ends the watch, and wakes its reader. */
    @Override
    public void close() {
        isClosed = true;
        var running = query;
        if (running != null) {
            running.result.cancel(false);
        }
    }

    private boolean awaitItem(long timeout) throws InterruptedException {
        long deadline = System.nanoTime() + timeout;
        while (items.isEmpty() && !isClosed()) {
            if (query == null) {
                query = source.nextQuery();
            }
            if (isClosed) { // A concurrent close() may have missed this query.
                query.result.cancel(false);
            }
            try {
                items.addAll(source.apply(query.result.get(deadline - System.nanoTime(), NANOSECONDS)));
                query = null;
            } catch (TimeoutException | CancellationException noItem) {
                return false;
            } catch (ExecutionException rejected) {
                var error = Outcomes.toException(query, rejected.getCause());
                query = null;
                throw error;
            }
        }
        return !isClosed();
    }
}
