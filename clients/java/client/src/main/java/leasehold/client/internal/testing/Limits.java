package leasehold.client.internal.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashSet;
import java.util.List;
import java.util.stream.Stream;
import leasehold.client.LockMode;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.hold.Hold;

/** Validates requests against the widest limits that a cluster can have. */
final class Limits {
    private static final int LOCKS_MAX = 64;
    private static final int NAME_BYTES_MAX = 512;
    private static final int OWNER_BYTES_MAX = 256;
    private static final int ACTOR_BYTES_MAX = 128;
    private static final int METADATA_BYTES_MAX = 1_024;
    private static final int VALUE_BYTES_MAX = 4_096;
    private static final long LOCK_DELAY_MS_MAX = 3_600_000;
    private static final long TTL_MS_MAX = 30 * 86_400_000L;

    private Limits() {}

    /** Returns why a node would reject the request, or an empty string. */
    static String validate(Fields request) {
        var errors = Stream.of(
                request.map().containsKey("name") ? checkName(request.string("name")) : "",
                request.map().containsKey("locks") ? checkLocks(new MemoryHold(request).claims) : "",
                checkText("owner", request.string("owner"), OWNER_BYTES_MAX),
                checkText("actor", request.string("client") + "/" + request.string("actor"), ACTOR_BYTES_MAX),
                checkSize("metadata", request.string("metadata"), METADATA_BYTES_MAX),
                checkSize("value", request.string("value"), VALUE_BYTES_MAX),
                checkRange("lock_delay_ms", request.number("lock_delay_ms"), 0, LOCK_DELAY_MS_MAX),
                checkRange("ttl_ms", request.number("ttl_ms"), 0, TTL_MS_MAX),
                checkRange(Hold.MIN_HOLD, request.number(Hold.MIN_HOLD), 0, TTL_MS_MAX));
        return errors.filter(error -> !error.isEmpty()).findFirst().orElse("");
    }

    private static String checkLocks(List<MemoryHold.Claim> claims) {
        var names = new HashSet<String>();
        for (var claim : claims) {
            var error = names.add(claim.name) ? checkName(claim.name) : "locks: \"" + claim.name + "\" is listed twice";
            if (error.isEmpty() && claim.mode == LockMode.PERMITS) {
                error = checkRange("permits", claim.permits, 1, claim.limit);
            }
            if (!error.isEmpty()) {
                return error;
            }
        }
        return claims.size() > LOCKS_MAX ? "locks: must name at most " + LOCKS_MAX + " locks" : "";
    }

    private static String checkName(String name) {
        return name.isEmpty() ? "name: must not be empty" : checkText("name", name, NAME_BYTES_MAX);
    }

    private static String checkText(String field, String text, int bytesMax) {
        boolean hasControl = text.chars().anyMatch(Character::isISOControl);
        return hasControl ? field + ": must not contain control characters" : checkSize(field, text, bytesMax);
    }

    private static String checkSize(String field, String text, int bytesMax) {
        return text.getBytes(UTF_8).length > bytesMax ? field + ": must be at most " + bytesMax + " bytes long" : "";
    }

    private static String checkRange(String field, long value, long min, long max) {
        return value < min || value > max ? field + ": must be between " + min + " and " + max : "";
    }
}
