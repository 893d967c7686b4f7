import java.net.URI;
import java.net.http.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.*;
import java.util.regex.Pattern;

/** Holds a lock with the standard library alone, by the client rules in docs/http.md. */
class Smallest {
    static final List<String> NODES = Arrays.asList(System.getenv().getOrDefault("LEASEHOLD_HTTP", "127.0.0.1:7402").split(","));
    static final Set<Integer> FINAL = Set.of(200, 400, 401, 403, 405, 409, 413, 415, 429);
    static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static long ahead, slept;

    /** Goes on while the machine sleeps: the monotonic clock, and what the wall clock gains on it. */
    static synchronized long clock() {
        long now = System.nanoTime() / 1_000_000, gain = System.currentTimeMillis() - now - ahead;
        if (gain > 50) slept += gain; // less is no sleep: the two are never read at the same moment
        if (gain > 50 || gain < 0) ahead += gain;
        return now + slept;
    }

    /** The answer of a node. Empty: there was none, and the next node is to get the same request. */
    static String post(String path, String body, CompletableFuture<?> end) {
        var request = HttpRequest.newBuilder(URI.create("http://" + NODES.get(0) + path)).timeout(Duration.ofSeconds(5));
        var asked = CLIENT.sendAsync(request.POST(HttpRequest.BodyPublishers.ofString(body)).build(), HttpResponse.BodyHandlers.ofString());
        CompletableFuture.anyOf(asked, end).exceptionally(silence -> null).join();
        var answer = asked.exceptionally(silence -> null).getNow(null);
        if (answer != null && FINAL.contains(answer.statusCode()) && answer.body().startsWith("{")) return answer.body();
        Collections.rotate(NODES, -1);
        LockSupport.parkNanos(100_000_000);
        return "";
    }

    static String field(String answer, String name) {
        var found = Pattern.compile("\"" + name + "\": *\"?(\\w+)").matcher(answer);
        return found.find() ? found.group(1) : "";
    }

    /** Calls `work` while it holds a lock. Ask `isHeld` before each write, and send the token with it. A loss ends the program. */
    static void withLock(String name, BiConsumer<String, BooleanSupplier> work) {
        var id = "\"id\": \"" + UUID.randomUUID() + "\"";
        var request = "{" + id + ", \"lock\": \"" + name + "\", \"ttl_ms\": 30000, \"wait_ms\": 3000";
        var until = new AtomicLong(Long.MIN_VALUE);
        BooleanSupplier isHeld = () -> clock() < until.get();
        CompletableFuture<Void> working = new CompletableFuture<>();
        for (String token = ""; !working.isDone(); ) { // takes the lock, keeps the place in the queue, renews, and hears of a loss
            var sent = clock();
            var told = post("/v1/hold", request + (token.isEmpty() ? "}" : ", \"token\": \"" + token + "\"}"), working);
            var state = told.isEmpty() ? "waiting" : field(told, "state");
            if (!Set.of("held", "waiting").contains(state) || !token.isEmpty() && !isHeld.getAsBoolean()) {
                System.err.println(name + " is not held: " + told);
                System.exit(1);
            }
            if (state.equals("held")) until.accumulateAndGet(sent + Long.parseLong(field(told, "ttl_ms")), Math::max);
            if (token.isEmpty() && isHeld.getAsBoolean()) {
                var granted = token = field(told, "token");
                working = CompletableFuture.runAsync(() -> work.accept(granted, isHeld));
            }
        }
        while (isHeld.getAsBoolean() && post("/v1/release", "{" + id + "}", new CompletableFuture<>()).isEmpty()) {}
        working.join(); // throws what the work has thrown
    }

    public static void main(String[] arguments) {
        withLock("orders", (token, isHeld) -> System.out.println("working under fencing token " + token));
    }
}
