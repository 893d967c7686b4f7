package leasehold.client;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * Resolves a host name in the background. Requests wait only for the first successful lookup, because a DNS query may
 * take longer than a lock's TTL. Confined to the event loop.
 */
final class HostResolver {
    interface Lookup {
        InetAddress[] resolve(String name) throws UnknownHostException;
    }

    /** The minimum interval between lookups while the client is connecting to the host. */
    static final long REFRESH_INTERVAL_MIN = TimeUnit.MILLISECONDS.toNanos(500);
    /** The interval between periodic lookups, which detect address changes. */
    static final long REFRESH_INTERVAL = TimeUnit.SECONDS.toNanos(60);

    private final String name;
    private final Lookup lookup;
    private final EventLoop loop;
    private final Consumer<List<InetAddress>> onAddresses;
    private final List<Runnable> waiters = new ArrayList<>();
    private boolean hasAddresses;
    private boolean isResolving;
    private long resolvedAt = -Hold.NEVER;
    private String error = "";

    HostResolver(String name, Lookup lookup, EventLoop loop, Consumer<List<InetAddress>> onAddresses) {
        this.name = name;
        this.lookup = lookup;
        this.loop = loop;
        this.onAddresses = onAddresses;
    }

    /** Returns the error message of the last failed lookup. */
    String error() {
        return error;
    }

    /** Runs a task once addresses are known or a lookup has failed. The task may run immediately. */
    void whenResolved(Runnable task) {
        refresh(REFRESH_INTERVAL_MIN);
        if (isResolving && !hasAddresses) {
            waiters.add(task);
        } else {
            task.run();
        }
    }

    /** Starts a lookup unless one is running or the last one finished less than {@code intervalMin} ago. */
    void refresh(long intervalMin) {
        if (!isResolving && loop.clock.now() - resolvedAt >= intervalMin) {
            try {
                loop.threads.execute(this::resolve);
                isResolving = true;
            } catch (OutOfMemoryError noThread) {
                error = ErrorMessages.NO_THREAD;
            }
        }
    }

    private void resolve() {
        try {
            var addresses = List.of(lookup.resolve(name));
            loop.run(() -> finish(addresses));
        } catch (UnknownHostException | RuntimeException | OutOfMemoryError failure) {
            loop.run(() -> finish(List.of()));
        }
    }

    private void finish(List<InetAddress> addresses) {
        isResolving = false;
        resolvedAt = loop.clock.now();
        if (addresses.isEmpty()) { // Keep the previous addresses, which may still be valid.
            error = "cannot resolve the host name";
        } else {
            hasAddresses = true;
            onAddresses.accept(addresses);
        }
        waiters.forEach(loop::run);
        waiters.clear();
    }
}
