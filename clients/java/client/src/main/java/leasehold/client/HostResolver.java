package leasehold.client;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * Resolves a host name in the background. Only the first lookup is awaited, because a name server may take longer than a lock
 * lasts without a renewal. Confined to the loop.
 */
final class HostResolver {
    interface Lookup {
        InetAddress[] resolve(String name) throws UnknownHostException;
    }

    /** The shortest time between lookups, for a host that is being connected to. */
    static final long REFRESH_INTERVAL_MIN = TimeUnit.MILLISECONDS.toNanos(500);
    /** The time between lookups for any other host, which may move in the meantime. */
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

    /** Returns why the last lookup failed. */
    String error() {
        return error;
    }

    /** Runs a task once addresses are known or a lookup has failed, which may be at once. */
    void whenResolved(Runnable task) {
        refresh(REFRESH_INTERVAL_MIN);
        if (isResolving && !hasAddresses) {
            waiters.add(task);
        } else {
            task.run();
        }
    }

    /** Starts a lookup if the last one is at least this old. */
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
        if (addresses.isEmpty()) { // The known addresses stay in use: the host may still be there.
            error = "cannot resolve the host name";
        } else {
            hasAddresses = true;
            onAddresses.accept(addresses);
        }
        waiters.forEach(loop::run);
        waiters.clear();
    }
}
