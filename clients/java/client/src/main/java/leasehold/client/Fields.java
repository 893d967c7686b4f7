package leasehold.client;

import java.io.Serializable;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalInt;

/** Typed access to a JSON object from a node. A field that is missing or has another type reads as empty or zero. */
record Fields(Map<?, ?> map) implements Serializable {
    String string(String name) {
        return map.get(name) instanceof String text ? text : "";
    }

    long number(String name) {
        return map.get(name) instanceof Long number ? number : 0;
    }

    Duration millis(String name) {
        return Duration.ofMillis(number(name));
    }

    List<Fields> objects(String name) {
        return map.get(name) instanceof List<?> list
                ? list.stream()
                        .filter(Map.class::isInstance)
                        .map(item -> new Fields((Map<?, ?>) item))
                        .toList()
                : List.of();
    }

    /** Returns the constant that the field names in lower case, or {@code fallback} if there is none. */
    <E extends Enum<E>> E constant(String name, E fallback) {
        for (var constant : fallback.getDeclaringClass().getEnumConstants()) {
            if (constant.name().equalsIgnoreCase(string(name))) {
                return constant;
            }
        }
        return fallback;
    }

    long token() {
        return Outcomes.parseToken(string("token"));
    }

    LockMode mode() {
        return constant("mode", LockMode.UNKNOWN);
    }

    OptionalInt slot() {
        return map.get("slot") instanceof Long slot ? OptionalInt.of(slot.intValue()) : OptionalInt.empty();
    }

    /** Returns the revision, which is a number in a lock and a string in a watch response. */
    String revision() {
        return Objects.toString(map.get("revision"), "");
    }
}
