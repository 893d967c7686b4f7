package leasehold.client.internal.testing;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import leasehold.client.LockMode;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.hold.Hold;

/** A hold in a {@link MemoryTable}. */
final class MemoryHold {
    /** One of the hold's locks. */
    final class Claim {
        final String name;
        final LockMode mode;
        final long permits;
        final long limit;
        long token;
        List<Long> slots = List.of();

        private Claim(Object lock) {
            var fields = new Fields(lock instanceof Map<?, ?> object ? object : Map.of("name", lock));
            name = fields.string("name");
            permits = fields.number("permits");
            limit = fields.number("limit");
            mode = fields.map().containsKey("permits") ? LockMode.PERMITS : fields.constant("mode", LockMode.EXCLUSIVE);
        }

        MemoryHold hold() {
            return MemoryHold.this;
        }

        /** Returns whether the two claims can never be granted at the same time. */
        boolean conflictsWith(Claim other) {
            return mode == LockMode.EXCLUSIVE || mode != other.mode || permits + other.permits > limit;
        }

        /** Returns the union of the JSON fields of a grant, a holder and a reservation. */
        Map<String, Object> toJson(long now) {
            var json = identity();
            json.put("permits", permits);
            json.put("slot", slots.size() == 1 ? slots.getFirst() : null);
            json.put("slots", slots);
            json.put("metadata", request.string("metadata"));
            json.put("value", request.string("value"));
            json.put(Hold.MIN_HOLD, request.number(Hold.MIN_HOLD));
            json.put("held_ms", NANOSECONDS.toMillis(now - grantedAt));
            json.put("left_ms", NANOSECONDS.toMillis(endsAt - now));
            return json;
        }

        /** Returns the JSON fields that an event has, too. */
        Map<String, Object> identity() {
            return new HashMap<>(Map.of(
                    "name",
                    name,
                    "owner",
                    request.string("owner"),
                    "mode",
                    mode.name().toLowerCase(Locale.ROOT),
                    "token",
                    Long.toString(token)));
        }
    }

    enum State {
        QUEUED,
        HELD,
        RESERVED,
        ENDED
    }

    final Fields request;
    final List<Claim> claims;
    State state = State.QUEUED;
    long grantedAt;
    /** When the lease or the reservation ends. */
    long endsAt;

    String endReason = "";

    MemoryHold(Fields request) {
        this.request = request;
        claims = ((List<?>) request.map().get("locks")).stream().map(Claim::new).toList();
    }

    /** Returns the client id and the actor's name, or an empty string if the request has no actor. */
    String actor() {
        return request.string("actor").isEmpty() ? "" : request.string("client") + "/" + request.string("actor");
    }

    long priority() {
        return request.number(Hold.PRIORITY);
    }

    Map<String, Object> lostResponse() {
        return Map.of("state", "lost", "reason", endReason);
    }
}
