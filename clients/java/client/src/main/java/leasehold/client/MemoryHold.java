package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** A hold in a {@link MemoryTable}. */
final class MemoryHold {
    /** One of the hold's locks. */
    final class Claim {
        final String name;
        final LockMode mode;
        final long permits;
        final long limit;
        long token;
        /** Null unless exactly one permit has been granted. */
        Long slot;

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

        /** Returns the union of the JSON fields of a grant, a holder and a reservation. */
        Map<String, Object> toJson(long now) {
            var json = identity();
            json.put("permits", permits);
            json.put("slot", slot);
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

    /** Returns why a node would reject the request, or an empty string. */
    String validate() {
        if (request.millis(Hold.MIN_HOLD).compareTo(Settings.TTL_MAX) > 0) {
            return "min_hold_ms: must be at most 24 h";
        }
        var names = new HashSet<String>();
        for (var claim : claims) {
            if (claim.name.isEmpty() || !names.add(claim.name)) {
                return "locks: names must be distinct and not empty";
            }
            if (claim.mode == LockMode.PERMITS && (claim.permits < 1 || claim.permits > claim.limit)) {
                return "permits: must be from 1 to the limit";
            }
        }
        return "";
    }

    Map<String, Object> lostResponse() {
        return Map.of("state", "lost", "reason", endReason);
    }
}
