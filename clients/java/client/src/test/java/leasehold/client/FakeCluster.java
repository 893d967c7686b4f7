package leasehold.client;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import javax.net.ssl.SSLContext;

/**
 * An in-memory cluster that serves exclusive locks as specified in docs/http.md, and supports fault injection.
 *
 * <p>All state is guarded by this object's monitor, which is notified after each change.
 */
public final class FakeCluster implements AutoCloseable {
    /** The fault, if any, that a node simulates. */
    public enum Mode {
        HEALTHY,
        /** Reads requests, but never responds. */
        HANG,
        /** Closes each connection without responding. */
        DISCONNECT,
        /** Responds to every request with {@link Node#fixedBody}. */
        FIXED_RESPONSE
    }

    public record ReceivedRequest(
            Node node, String path, Map<String, Object> body, String authorization, boolean isPlain) {}

    private static final class Hold {
        List<String> names = List.of();
        Map<String, Object> request = Map.of();
        long token;
        long expiresAt;
        String endReason;
        String note = "";

        boolean isLive() {
            return endReason == null && System.nanoTime() < expiresAt;
        }
    }

    public final List<Node> nodes = new ArrayList<>();
    public final List<ReceivedRequest> requests = new ArrayList<>();
    private final Map<Object, Hold> holds = new LinkedHashMap<>();
    private final ExecutorService threads = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task, "fake-node");
        thread.setDaemon(true);
        return thread;
    });
    private long lastToken = 1000;
    private int longPolls;
    private int peakLongPolls;

    public FakeCluster(int size) {
        this(size, null);
    }

    FakeCluster(int size, SSLContext tls) {
        for (int number = 0; number < size; number++) {
            nodes.add(new Node(tls));
        }
    }

    public String[] addresses() {
        return nodes.stream().map(Node::address).toArray(String[]::new);
    }

    /** Waits for a condition, and fails the test after 30 s. */
    public synchronized void waitUntil(String description, BooleanSupplier condition) throws InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("timed out waiting until " + description + "; requests: " + requests);
            }
            wait(20);
        }
    }

    /** Returns the holder's fencing token, or 0 if the lock is free. */
    public synchronized long holderToken(String name) {
        return holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token > 0 && hold.names.contains(name))
                .mapToLong(hold -> hold.token)
                .findAny()
                .orElse(0);
    }

    public synchronized int queueLength(String name) {
        return (int) holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token == 0 && hold.names.contains(name))
                .count();
    }

    public synchronized long requestCount(String path) {
        return requests.stream().filter(request -> request.path().equals(path)).count();
    }

    /** Returns the number of long polls currently blocked on the nodes. */
    synchronized int longPolls() {
        return longPolls;
    }

    /** Returns the highest number of concurrent long polls so far. */
    public synchronized int peakLongPolls() {
        return peakLongPolls;
    }

    /** Force-releases a lock, as an operator would. */
    public synchronized void forceRelease(String name, String note) {
        holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token > 0 && hold.names.contains(name))
                .forEach(hold -> {
                    hold.endReason = "forced";
                    hold.note = note;
                });
        notifyAll();
    }

    @Override
    public void close() {
        nodes.forEach(Node::stop);
        threads.shutdownNow();
    }

    private synchronized Map<String, Object> handleHold(Map<String, Object> body) throws InterruptedException {
        var hold = holds.computeIfAbsent(body.get("id"), id -> new Hold());
        hold.request = body;
        hold.names = ((List<?>) body.get("locks"))
                .stream()
                        .map(lock -> (lock instanceof Map<?, ?> item ? item.get("name") : lock).toString())
                        .toList();
        long ttl = (Long) body.get("ttl_ms");
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos((Long) body.getOrDefault("wait_ms", 0L));
        hold.expiresAt = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(ttl);
        while (true) {
            if (hold.endReason != null) {
                return Map.of("state", "lost", "reason", hold.endReason, "note", hold.note);
            }
            boolean isNewGrant = hold.token == 0 && isGrantable(hold);
            if (isNewGrant) {
                hold.token = ++lastToken;
                notifyAll();
            } else if (hold.token == 0 && !body.containsKey("wait_ms")) {
                holds.remove(body.get("id"));
                return busyResponse(hold);
            }
            long remainingMs = TimeUnit.NANOSECONDS.toMillis(deadline - System.nanoTime());
            if (isNewGrant || remainingMs <= 0) {
                break;
            }
            peakLongPolls = Math.max(peakLongPolls, ++longPolls);
            try {
                wait(remainingMs);
            } finally {
                longPolls--;
            }
        }
        if (hold.token == 0) {
            return Map.of("state", "waiting", "ttl_ms", ttl * 998 / 1000, "ahead", 1);
        }
        var grants = hold.names.stream()
                .map(name -> Map.of("name", name, "mode", "exclusive", "token", "" + hold.token))
                .toList();
        return Map.of("state", "held", "ttl_ms", ttl * 998 / 1000, "locks", grants);
    }

    private boolean isGrantable(Hold hold) {
        for (var other : holds.values()) {
            if (other == hold) {
                return holds.values().stream()
                        .noneMatch(later -> later != hold && later.token > 0 && conflicts(later, hold));
            }
            if (conflicts(other, hold)) {
                return false;
            }
        }
        return true;
    }

    private static boolean conflicts(Hold hold, Hold other) {
        return hold.isLive() && hold.names.stream().anyMatch(other.names::contains);
    }

    private Map<String, Object> busyResponse(Hold hold) {
        var name = hold.names.stream()
                .filter(item -> holderToken(item) > 0)
                .findFirst()
                .orElse(hold.names.get(0));
        var lock = new HashMap<>(describeLock(name));
        lock.put("waiters", queueLength(name));
        lock.put("state", "refused");
        lock.put("reason", "held");
        return lock;
    }

    private synchronized Map<String, Object> describeLock(String name) {
        var holders = holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token > 0 && hold.names.contains(name))
                .map(hold -> Map.of("owner", hold.request.get("owner"), "token", "" + hold.token, "metadata", ""))
                .toList();
        return Map.of(
                "name",
                name,
                "holders",
                holders,
                "waiters",
                List.of(),
                "waiter_count",
                queueLength(name),
                "delay_left_ms",
                0);
    }

    private synchronized Map<String, Object> handleRelease(Map<String, Object> body) {
        var hold = holds.computeIfAbsent(body.get("id"), id -> new Hold());
        boolean isReleased = hold.endReason == null || hold.endReason.equals("released");
        hold.endReason = isReleased ? "released" : hold.endReason;
        notifyAll();
        return isReleased ? Map.of("released", true) : Map.of("released", false, "reason", hold.endReason);
    }

    /** A fake node that listens on its own port. */
    public final class Node {
        public volatile Mode mode = Mode.HEALTHY;
        public volatile int fixedStatus = 503;
        public volatile String fixedBody = "";
        /** Whether a minimum hold is rejected, as it is below format level 5. Otherwise it is ignored. */
        public volatile boolean rejectsMinHold;

        volatile boolean supportsWebSocket = true;

        volatile boolean isLeader = true;
        /** Requests to this path block until the field is changed. */
        volatile String stalledPath = "";

        /** Maps the {@code after} field of a watch request, which may be null, to the response. */
        volatile Function<Object, FakePort.Response> onWatch;

        final FakePort port;

        private Node(SSLContext tls) {
            try {
                port = new FakePort(this, tls, threads);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }

        public String address() {
            return "127.0.0.1:" + port.number();
        }

        /** Makes the node respond to every request with this status and body. */
        public void respondWith(int code, String text) {
            fixedStatus = code;
            fixedBody = text;
            mode = Mode.FIXED_RESPONSE;
        }

        /** Closes the port and all connections, as if the node had been killed. */
        public void stop() {
            mode = Mode.DISCONNECT;
            port.stop();
        }

        boolean acceptsUpgrade() throws IOException, InterruptedException {
            injectFault("/v1/connect");
            return supportsWebSocket;
        }

        FakePort.Response respond(String path, Object json, String authorization, boolean isPlain)
                throws IOException, InterruptedException {
            @SuppressWarnings("unchecked")
            var body = (Map<String, Object>) json;
            synchronized (FakeCluster.this) {
                requests.add(new ReceivedRequest(this, path, body, authorization, isPlain));
                FakeCluster.this.notifyAll();
            }
            injectFault(path);
            if (mode == Mode.FIXED_RESPONSE) {
                return new FakePort.Response(fixedStatus, fixedBody);
            }
            if (path.equals("/v1/watch")) {
                return onWatch.apply(body.get("after"));
            }
            if (rejectsMinHold && body.containsKey("min_hold_ms")) {
                return new FakePort.Response(503, Json.write(Map.of("reason", "LEVEL_TOO_LOW")));
            }
            var response = switch (path) {
                case "/v1/hold" -> handleHold(body);
                case "/v1/release" -> handleRelease(body);
                default -> describeLock(body.get("name").toString());
            };
            return new FakePort.Response(200, Json.write(response));
        }

        private void injectFault(String path) throws IOException, InterruptedException {
            synchronized (FakeCluster.this) {
                while (mode == Mode.HANG || path.equals(stalledPath)) {
                    FakeCluster.this.wait(20);
                }
            }
            if (mode == Mode.DISCONNECT) {
                throw new IOException("cut");
            }
        }

        @Override
        public String toString() {
            return address();
        }
    }
}
