import module java.base;
import module java.net.http;

/** A minimal lock client that uses only the standard library and follows the steps in docs/reference/http.md. */
class Smallest {
    static final List<String> NODES = Arrays.asList(System.getenv().getOrDefault("LEASEHOLD_HTTP", "127.0.0.1:7402").split(","));
    static final Set<Integer> FINAL_STATUSES = Set.of(200, 400, 401, 403, 405, 409, 413, 415, 429);
    static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static long wallOffset, suspended;

    /** Monotonic time in ms, including suspend: forward jumps of the wall clock are added to it. */
    static synchronized long clock() {
        long now = System.nanoTime() / 1_000_000, gain = System.currentTimeMillis() - now - wallOffset;
        if (gain > 50) suspended += gain; // smaller gains are jitter between the two clock readings
        if (gain > 50 || gain < 0) wallOffset += gain;
        return now + suspended;
    }

    /** Returns the response body. On failure, switches to the next node and returns "" so that the caller retries. */
    static String post(String path, String body, CompletableFuture<?> abort) {
        var request = HttpRequest.newBuilder(URI.create("http://" + NODES.getFirst() + path)).timeout(Duration.ofSeconds(5));
        var pending = CLIENT.sendAsync(request.POST(HttpRequest.BodyPublishers.ofString(body)).build(), HttpResponse.BodyHandlers.ofString());
        CompletableFuture.anyOf(pending, abort).exceptionally(_ -> null).join();
        var response = pending.exceptionally(_ -> null).getNow(null);
        if (response != null && FINAL_STATUSES.contains(response.statusCode()) && response.body().startsWith("{")) return response.body();
        Collections.rotate(NODES, -1);
        LockSupport.parkNanos(100_000_000);
        return "";
    }

    static String field(String json, String name) {
        var matcher = Pattern.compile("\"" + name + "\": *\"?(\\w+)").matcher(json);
        return matcher.find() ? matcher.group(1) : "";
    }

    /** Runs `work` under the lock, and exits if the lock is lost. Check `isHeld` before each write, and send the token with it. */
    static void withLock(String name, BiConsumer<String, BooleanSupplier> work) {
        var id = "\"id\": \"" + UUID.randomUUID() + "\"";
        var request = "{" + id + ", \"lock\": \"" + name + "\", \"ttl_ms\": 30000, \"wait_ms\": 3000";
        var deadline = new AtomicLong(Long.MIN_VALUE);
        BooleanSupplier isHeld = () -> clock() < deadline.get();
        CompletableFuture<Void> working = new CompletableFuture<>();
        for (String token = ""; !working.isDone(); ) { // acquires the lock, keeps the queue position, renews, and detects a loss
            var sentAt = clock();
            var response = post("/v1/hold", request + (token.isEmpty() ? "}" : ", \"token\": \"" + token + "\"}"), working);
            var state = response.isEmpty() ? "waiting" : field(response, "state");
            if (!Set.of("held", "waiting").contains(state) || !token.isEmpty() && !isHeld.getAsBoolean()) {
                System.err.println(name + " is not held: " + response);
                System.exit(1);
            }
            if (state.equals("held")) deadline.accumulateAndGet(sentAt + Long.parseLong(field(response, "ttl_ms")), Math::max);
            if (token.isEmpty() && isHeld.getAsBoolean()) {
                var granted = token = field(response, "token");
                working = CompletableFuture.runAsync(() -> work.accept(granted, isHeld));
            }
        }
        while (isHeld.getAsBoolean() && post("/v1/release", "{" + id + "}", new CompletableFuture<>()).isEmpty()) {}
        working.join(); // propagates any exception from `work`
    }

    void main() {
        withLock("orders", (token, isHeld) -> IO.println("working under fencing token " + token));
    }
}
