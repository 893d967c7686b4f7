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
import javax.net.ssl.SSLContext;

/**
 * Nodes that serve exclusive locks by docs/http.md from memory, and fail when they are told to.
 *
 * <p>All state is guarded by this object, whose waiters are woken after each change.
 */
public final class FakeCluster implements AutoCloseable {
    /** How a node behaves. */
    public enum Mood {
        WELL,
        /** It reads requests, and never answers. */
        HANGS,
        /** It closes each connection without an answer. */
        CUTS,
        /** It answers each request with {@link Node#instead}. */
        SAYS
    }

    /** A request that a node has received. */
    public record Asked(Node node, String path, Map<String, Object> body, String authorization, boolean isPlain) {}

    private static final class Hold {
        List<String> names = List.of();
        Map<String, Object> request = Map.of();
        long token;
        long until;
        String ended;
        String note = "";

        boolean isLive() {
            return ended == null && System.nanoTime() < until;
        }
    }

    public final List<Node> nodes = new ArrayList<>();
    public final List<Asked> asked = new ArrayList<>();
    private final Map<Object, Hold> holds = new LinkedHashMap<>();
    private final ExecutorService threads = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task, "fake-node");
        thread.setDaemon(true);
        return thread;
    });
    private long lastToken = 1000;
    private int delayed;
    private int delayedMax;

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

    /** Waits until something is true. Nothing that a test waits for takes longer than 30 s. */
    public synchronized void until(String what, BooleanSupplier condition) throws InterruptedException {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() > end) {
                throw new AssertionError("it never came: " + what + ". The nodes were asked " + asked);
            }
            wait(20);
        }
    }

    /** Returns the token of the holder, or 0. */
    public synchronized long holder(String name) {
        return holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token > 0 && hold.names.contains(name))
                .mapToLong(hold -> hold.token)
                .findAny()
                .orElse(0);
    }

    /** Returns how many requests wait for a lock. */
    public synchronized int queue(String name) {
        return (int) holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token == 0 && hold.names.contains(name))
                .count();
    }

    public synchronized long asked(String path) {
        return asked.stream().filter(request -> request.path().equals(path)).count();
    }

    /** Returns how many long polls are waiting at the nodes. */
    synchronized int delayed() {
        return delayed;
    }

    /** Returns how many requests have waited at the nodes at the same time. */
    public synchronized int delayedMax() {
        return delayedMax;
    }

    /** Force-releases a lock, like an operator. */
    public synchronized void force(String name, String note) {
        holds.values().stream()
                .filter(hold -> hold.isLive() && hold.token > 0 && hold.names.contains(name))
                .forEach(hold -> {
                    hold.ended = "forced";
                    hold.note = note;
                });
        notifyAll();
    }

    @Override
    public void close() {
        nodes.forEach(Node::stop);
        threads.shutdownNow();
    }

    private synchronized Map<String, Object> hold(Map<String, Object> body) throws InterruptedException {
        var hold = holds.computeIfAbsent(body.get("id"), id -> new Hold());
        hold.request = body;
        hold.names = ((List<?>) body.get("locks"))
                .stream()
                        .map(lock -> (lock instanceof Map<?, ?> one ? one.get("name") : lock).toString())
                        .toList();
        long ttl = (Long) body.get("ttl_ms");
        long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos((Long) body.getOrDefault("wait_ms", 0L));
        hold.until = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(ttl);
        while (true) {
            if (hold.ended != null) {
                return Map.of("state", "lost", "reason", hold.ended, "note", hold.note);
            }
            boolean isNew = hold.token == 0 && isNext(hold);
            if (isNew) {
                hold.token = ++lastToken;
                notifyAll();
            } else if (hold.token == 0 && !body.containsKey("wait_ms")) {
                holds.remove(body.get("id"));
                return refusal(hold);
            }
            long left = TimeUnit.NANOSECONDS.toMillis(end - System.nanoTime());
            if (isNew || left <= 0) {
                break;
            }
            delayedMax = Math.max(delayedMax, ++delayed);
            try {
                wait(left);
            } finally {
                delayed--;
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

    private boolean isNext(Hold hold) {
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

    private static boolean conflicts(Hold one, Hold other) {
        return one.isLive() && one.names.stream().anyMatch(other.names::contains);
    }

    private Map<String, Object> refusal(Hold hold) {
        var name =
                hold.names.stream().filter(one -> holder(one) > 0).findFirst().orElse(hold.names.get(0));
        var lock = new HashMap<>(look(name));
        lock.put("waiters", queue(name));
        lock.put("state", "refused");
        lock.put("reason", "held");
        return lock;
    }

    private synchronized Map<String, Object> look(String name) {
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
                queue(name),
                "delay_left_ms",
                0);
    }

    private synchronized Map<String, Object> release(Map<String, Object> body) {
        var hold = holds.computeIfAbsent(body.get("id"), id -> new Hold());
        boolean isReleased = hold.ended == null || hold.ended.equals("released");
        hold.ended = isReleased ? "released" : hold.ended;
        notifyAll();
        return isReleased ? Map.of("released", true) : Map.of("released", false, "reason", hold.ended);
    }

    /** One node, on a port of its own. */
    public final class Node {
        public volatile Mood mood = Mood.WELL;
        public volatile int status = 503;
        public volatile String instead = "";
        /** Whether it has the WebSocket. */
        volatile boolean isCurrent = true;

        volatile boolean isLeader = true;
        /** Requests on this path get no response until it is changed. */
        volatile String stalledPath = "";

        final FakePort port;

        private Node(SSLContext tls) {
            try {
                port = new FakePort(this, tls, threads);
            } catch (IOException problem) {
                throw new UncheckedIOException(problem);
            }
        }

        public String address() {
            return "127.0.0.1:" + port.number();
        }

        /** From now on, it answers so. */
        public void says(int code, String text) {
            status = code;
            instead = text;
            mood = Mood.SAYS;
        }

        /** Closes the port and all connections, as if it had been killed. */
        public void stop() {
            mood = Mood.CUTS;
            port.stop();
        }

        boolean acceptsUpgrade() throws IOException, InterruptedException {
            misbehave("/v1/connect");
            return isCurrent;
        }

        FakePort.Response respond(String path, Object json, String authorization, boolean isPlain)
                throws IOException, InterruptedException {
            @SuppressWarnings("unchecked")
            var body = (Map<String, Object>) json;
            synchronized (FakeCluster.this) {
                asked.add(new Asked(this, path, body, authorization, isPlain));
                FakeCluster.this.notifyAll();
            }
            misbehave(path);
            if (mood == Mood.SAYS) {
                return new FakePort.Response(status, instead);
            }
            var response = switch (path) {
                case "/v1/hold" -> hold(body);
                case "/v1/release" -> release(body);
                default -> look(body.get("name").toString());
            };
            return new FakePort.Response(200, Json.write(response));
        }

        private void misbehave(String path) throws IOException, InterruptedException {
            synchronized (FakeCluster.this) {
                while (mood == Mood.HANGS || path.equals(stalledPath)) {
                    FakeCluster.this.wait(20);
                }
            }
            if (mood == Mood.CUTS) {
                throw new IOException("cut");
            }
        }

        @Override
        public String toString() {
            return address();
        }
    }
}
