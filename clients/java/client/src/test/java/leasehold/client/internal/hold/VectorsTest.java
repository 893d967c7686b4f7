package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.common.Json;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.selection.Response;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** Runs the test vectors that all clients share. tests/vectors/README.md explains the steps. */
class VectorsTest {
    @TestFactory
    Stream<DynamicTest> holdConformsToSharedVectors() throws IOException {
        var directory = Path.of("../../../tests/vectors");
        List<Path> vectors;
        try (var files = Files.list(directory)) {
            vectors = files.filter(file -> file.toString().endsWith(".json"))
                    .sorted()
                    .toList();
        }
        assertFalse(vectors.isEmpty(), "no test vectors in " + directory);
        return vectors.stream()
                .map(vector -> DynamicTest.dynamicTest(vector.getFileName().toString(), () -> run(vector)));
    }

    private static void run(Path vector) throws IOException {
        var runner = new Runner();
        for (var step : (List<?>) asObject(Json.read(Files.readString(vector))).get("steps")) {
            try {
                asObject(step).forEach((stepName, arguments) -> runner.run(stepName, arguments));
            } catch (AssertionError error) {
                throw new AssertionError(step + ": " + error.getMessage(), error);
            }
        }
        assertEquals(List.of(), runner.unmatched, "unexpected requests");
    }

    @SuppressWarnings("unchecked")
    private static Map<String, Object> asObject(Object json) {
        return (Map<String, Object>) json;
    }

    private static final class Runner {
        private long monotonic = 1_000_000;
        private long wall = 2_000_000;
        private final Clock clock = new Clock(() -> MILLISECONDS.toNanos(monotonic), () -> MILLISECONDS.toNanos(wall));
        private Hold hold;
        /** Requests that no {@code sends} step has matched yet. */
        private final List<HoldRequest> unmatched = new ArrayList<>();

        private final List<HoldRequest> matched = new ArrayList<>();
        /** Without the loss polls. */
        private final List<HoldRequest> unanswered = new ArrayList<>();

        private boolean listsLossPolls;

        void run(String stepName, Object arguments) {
            switch (stepName) {
                case "sends" -> {
                    assertRequest(asObject(arguments));
                    return;
                }
                case "is" -> {
                    assertState(asObject(arguments));
                    return;
                }
                default -> assertEquals(List.of(), unmatched, "unexpected requests");
            }
            switch (stepName) {
                case "start" -> start(asObject(arguments));
                case "answers" -> respond(asObject(arguments));
                case "clock" -> {
                    monotonic += (long) asObject(arguments).get("monotonic_ms");
                    wall += (long) asObject(arguments).get("wall_ms");
                    if (asObject(arguments).containsKey("paused")) {
                        hold.onPause(clock.now());
                    }
                    if (asObject(arguments).containsKey("unpolled")) {
                        return;
                    }
                }
                case "linger" -> hold.mayLongPoll = (boolean) arguments;
                case "delay_ms" -> hold.notBefore = clock.now() + MILLISECONDS.toNanos((long) arguments);
                case "release" -> hold.release(clock.now());
                default -> throw new AssertionError("unknown step");
            }
            long now = clock.now();
            for (var next = hold.nextRequest(now); next != null; next = hold.nextRequest(now)) {
                if (listsLossPolls || !next.path().equals(Call.LOSS_PATH)) {
                    unmatched.add(next);
                }
            }
        }

        private void start(Map<String, Object> arguments) {
            var timeout = arguments.get("timeout_ms");
            long now = clock.now();
            var spec = new HoldSpec(
                    Map.of("id", "0123456789abcdef0123456789abcdef", "locks", arguments.get("locks")),
                    MILLISECONDS.toNanos((long) arguments.get("ttl_ms")),
                    (boolean) arguments.get("wait"),
                    timeout == null ? Clock.NEVER : now + MILLISECONDS.toNanos((long) timeout),
                    Clock.NEVER);
            hold = new Hold(spec, now);
            listsLossPolls = Boolean.TRUE.equals(arguments.get("loss_polls"));
            hold.addressCount = Math.toIntExact((long) arguments.get("nodes"));
            hold.notBefore = now + new Fields(arguments).millis("delay_ms").toNanos();
        }

        private void assertRequest(Map<String, Object> arguments) {
            assertFalse(unmatched.isEmpty(), "expected a request");
            var request = unmatched.removeFirst();
            matched.add(request);
            if (!request.path().equals(Call.LOSS_PATH)) {
                unanswered.add(request);
            }
            var body = new HashMap<String, Object>();
            var sentBody = asObject(Json.read(Json.write(request.body())));
            asObject(arguments.get("body")).keySet().forEach(field -> body.put(field, sentBody.get(field)));
            var expected = new HashMap<>(arguments);
            expected.putIfAbsent("quiet", false);
            assertEquals(expected, Map.of("path", request.path(), "body", body, "quiet", request.isQuiet()));
        }

        private void respond(Map<String, Object> arguments) {
            var send = String.valueOf(arguments.get("send"));
            var path = arguments.getOrDefault("to", Call.HOLD_PATH);
            var candidates = !arguments.containsKey("send") && !arguments.containsKey("to")
                    ? unanswered
                    : matched.stream()
                            .filter(request -> request.path().equals(path))
                            .filter(request ->
                                    send.equals(String.valueOf(request.body().get("send"))))
                            .toList();
            var request = candidates.getLast();
            unanswered.remove(request);
            if (arguments.get("failed") instanceof String message) {
                hold.onFailure(request, message.equals("silence"), clock.now());
            } else {
                int status = Math.toIntExact((long) arguments.get("status"));
                hold.onResponse(request, new Response(status, Fields.of(arguments.get("body")), ""), clock.now());
            }
        }

        private void assertState(Map<String, Object> arguments) {
            var status = hold.status("");
            var actual = new HashMap<String, Object>();
            actual.put("state", hold.state().name().toLowerCase(Locale.ROOT));
            actual.put("left_ms", Math.max(0, Math.round((status.deadline().at() - clock.now()) / 1e6)));
            actual.put(
                    "token", status.tokens().isEmpty() ? null : status.tokens().get(0));
            actual.put("reason", hold.reason());
            actual.keySet().retainAll(arguments.keySet());
            assertEquals(arguments, actual);
        }
    }
}
