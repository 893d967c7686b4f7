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
final class Host {
    interface Resolver {
        InetAddress[] resolve(String name) throws UnknownHostException;
    }

    /** The shortest time between lookups, for a host that is being connected to. */
    static final long FRESH = TimeUnit.MILLISECONDS.toNanos(500);
    /** The time between lookups for any other host, which may move in the meantime. */
    static final long STALE = TimeUnit.SECONDS.toNanos(60);

    private final String name;
    private final Resolver resolver;
    private final Loop loop;
    private final Consumer<List<InetAddress>> onAddresses;
    private final List<Runnable> waiters = new ArrayList<>();
    private boolean isKnown;
    private boolean isResolving;
    private long resolvedAt = -Hold.NEVER;
    private String problem = "";

    Host(String name, Resolver resolver, Loop loop, Consumer<List<InetAddress>> onAddresses) {
        this.name = name;
        this.resolver = resolver;
        this.loop = loop;
        this.onAddresses = onAddresses;
    }

    /** Returns why the last lookup failed. */
    String problem() {
        return problem;
    }

    /** Runs a task once addresses are known or a lookup has failed, which may be at once. */
    void whenResolved(Runnable task) {
        refresh(FRESH);
        if (isResolving && !isKnown) {
            waiters.add(task);
        } else {
            task.run();
        }
    }

    /** Starts a lookup if the last one is at least this old. */
    void refresh(long age) {
        if (!isResolving && loop.clock.now() - resolvedAt >= age) {
            try {
                loop.threads.execute(this::resolve);
                isResolving = true;
            } catch (OutOfMemoryError noThread) {
                problem = Problems.NO_THREAD;
            }
        }
    }

    private void resolve() {
        try {
            var found = List.of(resolver.resolve(name));
            loop.run(() -> finish(found));
        } catch (UnknownHostException | RuntimeException | OutOfMemoryError failure) {
            loop.run(() -> finish(List.of()));
        }
    }

    private void finish(List<InetAddress> found) {
        isResolving = false;
        resolvedAt = loop.clock.now();
        if (found.isEmpty()) { // The known addresses stay in use: the host may still be there.
            problem = "cannot resolve the host name";
        } else {
            isKnown = true;
            onAddresses.accept(found);
        }
        waiters.forEach(loop::run);
        waiters.clear();
    }
}
