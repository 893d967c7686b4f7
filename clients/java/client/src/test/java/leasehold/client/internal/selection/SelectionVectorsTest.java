package leasehold.client.internal.selection;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.common.Json;
import org.junit.jupiter.api.Test;

/** Runs the vectors in tests/vectors/selection. */
class SelectionVectorsTest {
    private static Object load(String name) throws IOException {
        return Json.read(Files.readString(Path.of("../../../tests/vectors/selection", name)));
    }

    private static List<Fields> loadList(String name) throws IOException {
        var vectors = ((List<?>) load(name)).stream().map(Fields::of).toList();
        assertFalse(vectors.isEmpty());
        return vectors;
    }

    private static long time(Fields step, String name) {
        return step.map().get(name) == null ? Clock.NEVER : step.millis(name).toNanos();
    }

    private static List<Object> list(Fields step, String name) {
        return List.copyOf((List<?>) step.map().get(name));
    }

    private static boolean flag(Fields step, String name) {
        return Boolean.TRUE.equals(step.map().get(name));
    }

    @Test
    void constantsMatch() throws Exception {
        var constants = new HashMap<String, Long>();
        for (var field : Constants.class.getDeclaredFields()) {
            var name = field.getName().toLowerCase(Locale.ROOT);
            boolean isDuration = field.getType() == long.class;
            constants.put(isDuration ? name + "_ms" : name, field.getLong(null) / (isDuration ? 1_000_000 : 1));
        }
        assertEquals(load("constants.json"), constants);
    }

    @Test
    void poolConforms() throws Exception {
        for (var vector : loadList("pool.json")) {
            var pool = new Pool<Object>();
            for (var step : vector.objects("steps")) {
                long now = time(step, "at");
                var address = step.string("address");
                boolean result = false;
                switch (step.string("do")) {
                    case "start" -> pool.replace(List.of(), list(step, "addresses"));
                    case "replace" -> pool.replace(list(step, "removed"), list(step, "added"));
                    case "success" -> pool.onSuccess(address, now);
                    case "failure" -> result = pool.onFailure(address, time(step, "since"), now);
                    case "timeout" -> result = pool.onTimeout(address, time(step, "since"), now);
                    case "role" -> result = pool.onRole(address, flag(step, "leader"), now);
                    case "delay" -> pool.delay(address, time(step, "delay_ms"), now);
                    default -> throw new AssertionError(step);
                }
                var actual = new HashMap<Object, Object>(step.map());
                Map.of(
                                "reconnect",
                                result,
                                "search",
                                result,
                                "order",
                                pool.addresses(),
                                "not_before",
                                pool.notBefore() / 1_000_000)
                        .forEach(actual::replace);
                assertEquals(step.map(), actual, vector.string("what"));
            }
        }
    }

    @Test
    void livenessConforms() throws Exception {
        for (var vector : loadList("liveness.json")) {
            Liveness liveness = null;
            for (var step : vector.objects("steps")) {
                long now = time(step, "at");
                var action = "";
                switch (step.string("do")) {
                    case "open" -> liveness = new Liveness(time(step, "round_trip_ms"));
                    case "busy" -> liveness.onBusy(now);
                    case "message" -> liveness.onMessage(now, time(step, "round_trip_ms"));
                    case "check" ->
                        action = liveness.check(now, flag(step, "busy")).name().toLowerCase(Locale.ROOT);
                    default -> throw new AssertionError(step);
                }
                assertEquals(
                        List.of(step.string("action"), time(step, "due_at")),
                        List.of(action, liveness.dueAt()),
                        vector.string("what") + step);
            }
        }
    }

    @Test
    void responsesAreClassified() throws Exception {
        for (var vector : loadList("responses.json")) {
            var response = new Response(
                    (int) vector.number("status"), Fields.of(vector.map().get("body")), vector.string("retry_after"));
            var kind = vector.constant("request", RequestKind.NEW);
            var verdict = response.verdict(kind).name().toLowerCase(Locale.ROOT).replace('_', '-');
            assertEquals(
                    List.of(vector.string("verdict"), time(vector, "delay_ms"), vector.string("message")),
                    List.of(verdict, response.delay(kind), response.describe()));
        }
    }
}
