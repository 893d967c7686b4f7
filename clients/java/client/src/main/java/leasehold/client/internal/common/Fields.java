package leasehold.client.internal.common;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalInt;
import leasehold.client.LockMode;

/** Typed access to a JSON object from a node. A field that is missing or has another type reads as empty or zero. */
public record Fields(Map<?, ?> map) {
    public static final Fields EMPTY = new Fields(Map.of());

    /** Returns {@link #EMPTY} unless the parsed JSON is an object. */
    public static Fields of(Object json) {
        return json instanceof Map<?, ?> object ? new Fields(object) : EMPTY;
    }

    public String string(String name) {
        return map.get(name) instanceof String text ? text : "";
    }

    public long number(String name) {
        return map.get(name) instanceof Long number ? number : 0;
    }

    public Duration millis(String name) {
        return Duration.ofMillis(number(name));
    }

    public List<Fields> objects(String name) {
        return map.get(name) instanceof List<?> list
                ? list.stream()
                        .filter(Map.class::isInstance)
                        .map(item -> new Fields((Map<?, ?>) item))
                        .toList()
                : List.of();
    }

    /** Returns the constant that the field names in lower case, or {@code fallback} if there is none. */
    public <E extends Enum<E>> E constant(String name, E fallback) {
        for (var constant : fallback.getDeclaringClass().getEnumConstants()) {
            if (constant.name().equalsIgnoreCase(string(name))) {
                return constant;
            }
        }
        return fallback;
    }

    public long token() {
        return string("token").isEmpty() ? 0 : Long.parseUnsignedLong(string("token"));
    }

    /** Returns the tokens of a grant in request order, or an empty list if any is missing or invalid. */
    public List<String> tokens() {
        if (!(map.get("locks") instanceof List<?> locks)) {
            return List.of();
        }
        var tokens = new ArrayList<String>(locks.size());
        for (var lock : locks) {
            if (!(lock instanceof Map<?, ?> fields && fields.get("token") instanceof String token && isToken(token))) {
                return List.of();
            }
            tokens.add(token);
        }
        return tokens;
    }

    public LockMode mode() {
        return constant("mode", LockMode.UNKNOWN);
    }

    public OptionalInt slot() {
        return map.get("slot") instanceof Long slot ? OptionalInt.of(slot.intValue()) : OptionalInt.empty();
    }

    public List<Integer> slots() {
        if (map.get("slots") instanceof List<?> slots) {
            return slots.stream()
                    .filter(Long.class::isInstance)
                    .map(slot -> ((Long) slot).intValue())
                    .toList();
        }
        return slot().stream().boxed().toList(); // A node of 0.7.0 sends only this field.
    }

    /** Returns the revision, which is a number in a lock and a string in a watch response. */
    public String revision() {
        return Objects.toString(map.get("revision"), "");
    }

    /** Converts the state of an unavailable lock into the response to a try-lock. */
    public Fields toRefusedResponse() {
        var refusal = new HashMap<Object, Object>(map);
        refusal.put("state", "refused");
        refusal.put("waiters", number("waiter_count"));
        objects("reservations").stream()
                .mapToLong(reservation -> reservation.number("left_ms"))
                .min()
                .ifPresent(left -> refusal.put("min_hold_left_ms", left));
        return new Fields(refusal);
    }

    private static boolean isToken(String text) {
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) < '0' || text.charAt(i) > '9') {
                return false;
            }
        }
        return !text.isEmpty() && text.length() <= 19;
    }
}
