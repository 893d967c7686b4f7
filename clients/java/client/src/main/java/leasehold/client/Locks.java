package leasehold.client;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;

/**
 * The locks of a Leasehold cluster. A program needs one such object, and all its threads can use it.
 *
 * <pre>{@code
 * try (var lock = locks.acquire("orders")) {
 *     process(lock.token());
 * }
 * }</pre>
 *
 * <p>Locks that are still held when the JVM shuts down are released.
 */
public final class Locks implements AutoCloseable {
    private final Engine engine;
    private final LockRequest request;

    Locks(Settings settings, EventLoop loop) {
        engine = new Engine(settings, loop);
        request = new LockRequest(engine, settings);
    }

    /** Returns a client for the cluster that the environment names: see {@link Builder}. */
    public static Locks fromEnvironment() {
        return builder().build();
    }

    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /**
     * Waits in the queue until the lock is held.
     *
     * @throws InterruptedException if the thread is interrupted. Then it has left the queue
     * @throws ClusterUnavailableException if no node answers for 10 s
     */
    public HeldLock acquire(String name) throws InterruptedException {
        return exclusive(name).acquire();
    }

    /**
     * Waits in the queue until the lock is held, and does the work in the calling thread, which is interrupted if the lock is
     * lost. Then it releases the lock.
     *
     * @throws LockLostException if the lock was lost before the work ended. Its cause is what the work has thrown since
     * @throws InterruptedException if the thread is interrupted for another reason
     */
    public <E extends Exception> void run(String name, LockRequest.Work<E> work) throws E, InterruptedException {
        exclusive(name).run(work);
    }

    /**
     * Acquires the lock if it is free.
     *
     * @throws ClusterUnavailableException if no node answers for 3 s
     */
    public Attempt tryAcquire(String name) {
        return exclusive(name).tryAcquire();
    }

    /**
     * Waits in the queue for this time at most. A free lock is acquired however short the time is.
     *
     * @throws InterruptedException if the thread is interrupted. Then it has left the queue
     * @throws ClusterUnavailableException if no node has responded by then (a slow one gets 3 s), or for 10 s
     */
    public Attempt tryAcquire(String name, Duration timeout) throws InterruptedException {
        return exclusive(name).tryAcquire(timeout);
    }

    /** Returns the lock as a {@link java.util.concurrent.locks.Lock}. */
    public ClusterLock lock(String name) {
        return new ClusterLock(exclusive(name));
    }

    /** Returns a request for these locks, all or none. */
    public LockRequest exclusive(String... names) {
        var combined = request;
        for (var name : names) {
            combined = combined.exclusive(name);
        }
        return combined;
    }

    /** Returns a request for a lock that is held together with others who share it. */
    public LockRequest shared(String name) {
        return request.shared(name);
    }

    /** Returns a request for permits of a semaphore: all its holders together have at most {@code limit} of them. */
    public LockRequest permits(String name, int permits, int limit) {
        return request.permits(name, permits, limit);
    }

    /** Returns the index of the node at which new holds start. */
    int node() {
        return engine.cluster.preferredIndex();
    }

    /** Releases all locks that were acquired here, and waits for background releases. If one is still in use, its loss is reported. */
    @Override
    public void close() {
        engine.close();
    }

    /** The settings of a client. What is not set comes from the environment. */
    public static final class Builder {
        private final Map<String, String> environment;
        private final List<String> nodes = new ArrayList<>();
        private SSLSocketFactory tls;
        private AccessToken token;
        private String namespace;
        private String owner;
        private Duration ttl = Duration.ofSeconds(30);
        private Duration shutdownGrace = Duration.ofSeconds(3);

        Builder(Map<String, String> environment) {
            this.environment = environment;
        }

        /**
         * Sets the addresses of all nodes, each as {@code [http://|https://]HOST[:PORT][/PREFIX]}. Default: {@code
         * LEASEHOLD_HTTP}, or {@code 127.0.0.1:7402}.
         */
        public Builder nodes(String... addresses) {
            nodes.addAll(List.of(addresses));
            return this;
        }

        /**
         * Names the file with the certificate of the cluster, which {@code leasehold secret ca} prints. Then addresses without a
         * scheme are reached over TLS. Default: {@code LEASEHOLD_TLS_CA}.
         */
        public Builder tlsCa(Path certificate) {
            tls = Tls.socketFactoryTrusting(certificate);
            return this;
        }

        /** Sets the TLS of your company in place of {@link #tlsCa}. */
        public Builder sslContext(SSLContext context) {
            tls = context.getSocketFactory();
            return this;
        }

        /**
         * Sets the access token, which is only sent over TLS or to this machine. Default: the one in the file that {@code
         * LEASEHOLD_TOKEN_FILE} names, or {@code LEASEHOLD_TOKEN}.
         */
        public Builder token(String accessToken) {
            token = AccessToken.fromString(accessToken);
            return this;
        }

        /** Names a file with the access token. It is read again when the cluster rejects the token, and may be missing at first. */
        public Builder tokenFile(Path file) {
            token = AccessToken.fromFile(file);
            return this;
        }

        /** Default: {@code LEASEHOLD_NAMESPACE}, or {@code default}. */
        public Builder namespace(String name) {
            namespace = name;
            return this;
        }

        /** Sets the name of the holder that others see. Default: {@code user@host:pid}. */
        public Builder owner(String name) {
            owner = name;
            return this;
        }

        /** Sets how long a lock stays held after a crash, a pause or loss of contact. Default: 30 s. */
        public Builder ttl(Duration value) {
            ttl = Settings.validateTtl(value);
            return this;
        }

        /**
         * Sets how long a JVM that shuts down waits for work under a lock. Then it releases the lock. Default: 3 s. Spring
         * applications are given the time that they need: they close this client when their work has ended.
         */
        public Builder shutdownGrace(Duration value) {
            shutdownGrace = value;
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
                    new EventLoop(new Clock()));
        }
    }
}
