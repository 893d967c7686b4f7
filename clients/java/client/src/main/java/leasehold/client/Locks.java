package leasehold.client;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.connection.AccessToken;
import leasehold.client.internal.connection.NodeAddress;
import leasehold.client.internal.connection.Tls;
import leasehold.client.internal.hold.Containers;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.HoldHandle;
import leasehold.client.internal.hold.InMemoryCluster;
import leasehold.client.internal.hold.Settings;

/**
 * A client for a Leasehold cluster. It is thread-safe, and an application needs only one instance.
 *
 * <pre>{@code
 * try (var lock = locks.acquire("orders")) {
 *     process(lock.token());
 * }
 * }</pre>
 *
 * <p>A lock is renewed until the application releases it, or the process ends. Closing the client, or the JVM's
 * shutdown, only signals the work to stop.
 *
 * <p>All locks share one WebSocket, which moves to the leader after a release. If a proxy rejects it, at most 100
 * waiters get their lock without a polling delay, and at most 50 held locks detect a force-release before their next
 * renewal.
 *
 * <p>Only a {@link #reentrantLock} is reentrant. With other locks, a thread that waits for itself logs a warning.
 */
public final class Locks implements AutoCloseable {
    static {
        Containers.setLookup(client -> ((Locks) client).engine.containers);
    }

    private final Engine engine;
    private final LockRequest request;
    private final Reads reads;

    Locks(Settings settings, EventLoop loop, Consumer<LockReport> hook, InMemoryCluster memory) {
        engine = new Engine(
                settings, loop, hook == null ? null : report -> hook.accept(Outcomes.toReport(report)), memory);
        reads = new Reads(engine);
        request = new LockRequest(engine);
    }

    /** Returns a client configured from environment variables. See {@link Builder} for the variables. */
    public static Locks fromEnvironment() {
        return builder().build();
    }

    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /**
     * Blocks until the lock is acquired.
     *
     * @throws InterruptedException if the thread is interrupted, which removes the request from the queue
     * @throws ClusterUnavailableException if no node responds for 10 s
     */
    public HeldLock acquire(String name) throws InterruptedException {
        return exclusive(name).acquire();
    }

    /**
     * Acquires the lock, runs the work on the calling thread, and releases the lock. The thread is interrupted if the
     * lock is lost.
     *
     * @throws LockLostException if the lock was lost before the work finished; any exception from the work is the cause
     * @throws InterruptedException if the thread is interrupted for another reason
     */
    public <E extends Exception> void run(String name, LockRequest.Work<E> work) throws E, InterruptedException {
        exclusive(name).run(work);
    }

    /**
     * Acquires the lock if it is free, without queueing.
     *
     * @throws ClusterUnavailableException if no node responds within 3 s
     */
    public Attempt tryAcquire(String name) {
        return exclusive(name).tryAcquire();
    }

    /**
     * Waits up to {@code timeout} for the lock. A free lock is acquired no matter how short the timeout is.
     *
     * @throws InterruptedException if the thread is interrupted, which removes the request from the queue
     * @throws ClusterUnavailableException if no node responds within the timeout (a slow node gets at least 3 s), or if
     *     no node responds for 10 s
     */
    public Attempt tryAcquire(String name, Duration timeout) throws InterruptedException {
        return exclusive(name).tryAcquire(timeout);
    }

    /** Returns a {@link java.util.concurrent.locks.Lock} view of the named lock. */
    public ClusterLock lock(String name) {
        return new ClusterLock(exclusive(name));
    }

    /** Returns a lock that its thread can lock again, also through another call of this method. */
    public ReentrantClusterLock reentrantLock(String name) {
        return exclusive(name).reentrantLock();
    }

    /** Returns a request for exclusive locks, which are acquired together or not at all. */
    public LockRequest exclusive(String... names) {
        var combined = request;
        for (var name : names) {
            combined = combined.exclusive(name);
        }
        return combined;
    }

    /** Returns a request for a shared lock, which can have several holders at a time. */
    public LockRequest shared(String name) {
        return request.shared(name);
    }

    /** Returns a request for permits of a semaphore, whose holders can have at most {@code limit} permits in total. */
    public LockRequest permits(String name, int permits, int limit) {
        return request.permits(name, permits, limit);
    }

    /**
     * Reads the state of a lock without acquiring it.
     *
     * @throws ClusterUnavailableException if no node responds for 10 s
     */
    public LockInfo get(String name) {
        return reads.get(name);
    }

    /** Like {@link #get}, for all locks in use whose names start with {@code prefix}. */
    public List<LockInfo> list(String prefix) {
        return reads.list(prefix);
    }

    /** Like {@link #get}, but returns only the lock's exclusive holder. */
    public Optional<LockHolder> leader(String name) {
        return get(name).leader();
    }

    /**
     * Watches a lock. The watch has started when this method returns, so a {@link #get} after it misses no change.
     *
     * @throws ClusterUnavailableException if no node responds for 10 s
     */
    public Watch<LockEvent> watch(String name) {
        return reads.watch("name", name);
    }

    /** Like {@link #watch}, for all locks whose names start with {@code prefix}. */
    public Watch<LockEvent> watchPrefix(String prefix) {
        return reads.watch("prefix", prefix);
    }

    /** Delivers the current {@link #leader}, and then each change. A leader that is already replaced may be skipped. */
    public Watch<Optional<LockHolder>> watchLeader(String name) {
        return reads.watchLeader(name);
    }

    /**
     * Ends this client's waits and watches, signals its work to stop, and waits for background releases.
     *
     * <p>Held locks are reported as lost, work under {@link #run} is interrupted, and this method waits up to the
     * {@link Builder#shutdownGrace} for the application to release them. It releases none itself: each is renewed until
     * it is closed or the process ends. The client's threads and connections end with its last lock, and never keep the
     * JVM running. Other threads' reentrant locks, and those marked with {@link HeldLock#outliveClient}, get no signal.
     */
    @Override
    public void close() {
        engine.shutdown.closeClient();
    }

    /** Lets the locks that {@link #close} has signaled expire after the default TTL, as if the process had ended. */
    void expireSignaledLocks() {
        engine.holds().stream()
                .filter(HoldHandle::isStopRequested)
                .forEach(hold -> hold.expireAtLatestAfter(Clock.clampedNanos(engine.settings.ttl())));
    }

    /** Builds a client. Options that are not set default to their environment variables. */
    public static final class Builder {
        private final Map<String, String> environment;
        private final List<String> nodes = new ArrayList<>();
        private final InMemoryCluster memory;
        private Consumer<LockReport> hook;
        private SSLSocketFactory tls;
        private AccessToken token;
        private String namespace;
        private String owner;
        private Duration ttl = Duration.ofSeconds(30);
        private Duration shutdownGrace = Duration.ofSeconds(3);

        Builder(Map<String, String> environment) {
            this(environment, null);
        }

        Builder(Map<String, String> environment, InMemoryCluster memory) {
            this.environment = environment;
            this.memory = memory;
        }

        /**
         * Sets the addresses of all nodes, each as {@code [http://|https://]HOST[:PORT][/PREFIX]}. Default: {@code
         * LEASEHOLD_HTTP}, or {@code 127.0.0.1:7402}. The default port is 7402, or that of the scheme.
         */
        public Builder nodes(String... addresses) {
            nodes.addAll(List.of(addresses));
            return this;
        }

        /**
         * Sets the file with the cluster's CA certificate, as printed by {@code leasehold secret ca}. Addresses without
         * a scheme then use TLS. Default: {@code LEASEHOLD_TLS_CA}.
         */
        public Builder tlsCa(Path certificate) {
            tls = Tls.socketFactoryTrusting(certificate);
            return this;
        }

        /** Sets a custom TLS context to use instead of {@link #tlsCa}. */
        public Builder sslContext(SSLContext context) {
            tls = context.getSocketFactory();
            return this;
        }

        /**
         * Sets the access token, which is sent only over TLS or to a loopback address. Default: the contents of
         * {@code LEASEHOLD_TOKEN_FILE}, or else {@code LEASEHOLD_TOKEN}.
         */
        public Builder token(String accessToken) {
            token = AccessToken.fromString(accessToken);
            return this;
        }

        /**
         * Sets a file that contains the access token. The file need not exist yet, and is reloaded when the cluster
         * rejects the token.
         */
        public Builder tokenFile(Path file) {
            token = AccessToken.fromFile(file);
            return this;
        }

        /** Sets the namespace of the locks. Default: {@code LEASEHOLD_NAMESPACE}, or {@code default}. */
        public Builder namespace(String name) {
            namespace = name;
            return this;
        }

        /** Sets the holder name that other clients see. Default: {@code user@host:pid}. */
        public Builder owner(String name) {
            owner = name;
            return this;
        }

        /** Sets how long a lock stays held after a crash, a pause or a loss of connectivity. Default: 30 s. */
        public Builder ttl(Duration value) {
            ttl = Settings.validateTtl(value);
            return this;
        }

        /**
         * Sets how long JVM shutdown and {@link Locks#close} wait for holders to finish. Default: 3 s. A lock that is
         * still held afterward is renewed until it is released or the process ends.
         */
        public Builder shutdownGrace(Duration value) {
            shutdownGrace = value;
            return this;
        }

        /**
         * Sets a hook for metrics and logs, which is called when an acquire ends and when a held lock ends. Calls are
         * made in order on one of the client's threads. A hook that throws or blocks does not affect the locks.
         * {@link Locks#close} waits up to 1 s for pending calls.
         */
        public Builder onLock(Consumer<LockReport> action) {
            hook = Objects.requireNonNull(action, "action");
            return this;
        }

        public Locks build() {
            var caFile = Settings.readVariable(environment, "LEASEHOLD_TLS_CA");
            var factory = tls == null && !caFile.isEmpty() ? Tls.socketFactoryTrusting(Path.of(caFile)) : tls;
            var addressList = Settings.readVariable(environment, "LEASEHOLD_HTTP");
            var addresses =
                    !nodes.isEmpty() ? String.join(",", nodes) : addressList.isEmpty() ? "127.0.0.1" : addressList;
            return new Locks(
                    new Settings(
                            NodeAddress.parseList(addresses, factory),
                            token == null ? Settings.readToken(environment) : token,
                            namespace == null ? Settings.readVariable(environment, "LEASEHOLD_NAMESPACE") : namespace,
                            owner == null ? Settings.defaultOwner(environment) : owner,
                            ttl,
                            shutdownGrace),
                    memory == null ? new EventLoop(new Clock()) : memory.loop(),
                    hook,
                    memory);
        }
    }
}
