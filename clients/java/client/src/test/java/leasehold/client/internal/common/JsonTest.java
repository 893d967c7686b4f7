package leasehold.client.internal.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class JsonTest {
    @Test
    void parsesAllValueTypes() {
        var text =
                " {\"a\": [1, -2.5e3, true, false, null, {}], \"b\\n\\u00e9\\\"\": \"\\ud83d\\ude00é/\\/\", \"c\": []} ";
        var expected =
                Map.of("a", Arrays.asList(1L, -2500.0, true, false, null, Map.of()), "b\né\"", "😀é//", "c", List.of());
        assertEquals(expected, Json.read(text));
    }

    @Test
    void writeAndReadRoundTrip() {
        var value = Map.of("name", "a\"b\\c\n\u0001é😀", "list", List.of(1L, List.of(), Map.of()), "is", true);
        assertEquals(value, Json.read(Json.write(value)));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "{",
                "{\"a\"}",
                "{\"a\": 1,}",
                "[1 2]",
                "[",
                "\"a",
                "\"\\x\"",
                "\"\\u12g4\"",
                "\"\n\"",
                "tru",
                "1-2",
                "{} {}",
                "<html>",
                "{a: 1}",
                "-"
            })
    void malformedJsonIsRejected(String text) {
        assertThrows(IllegalArgumentException.class, () -> Json.read(text));
    }

    @Test
    void deepNestingIsRejected() {
        assertThrows(IllegalArgumentException.class, () -> Json.read("[".repeat(100_000)));
    }
}
