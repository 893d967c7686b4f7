import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import leasehold.client.LockEvent;
import leasehold.client.LockHolder;
import leasehold.client.LockInfo;

/** Formats the results of reads and watches. */
final class Results {
    static String toJson(LockInfo info) {
        var holders = info.holders().stream()
                .map(holder -> "{%s,\"owner\":%s,\"mode\":\"%s\",\"value\":%s,\"metadata\":%s}"
                        .formatted(
                                grant(holder.token(), holder.slot(), holder.slots()),
                                quote(holder.owner()),
                                Driver.lowerCase(holder.mode()),
                                quote(holder.value()),
                                quote(holder.metadata())));
        var reservations =
                info.reservations().stream().map(one -> "{" + grant(one.token(), one.slot(), one.slots()) + "}");
        return "{\"holders\":%s,\"reservations\":%s,\"waiters\":%s,\"is_free\":%s}"
                .formatted(holders.toList(), reservations.toList(), info.waiters(), info.isFree());
    }

    static String describe(LockEvent event) {
        var type = Driver.lowerCase(event.type());
        return type.equals("gap") ? type : "event " + type + " " + event.name() + " " + event.token();
    }

    static String describe(Optional<LockHolder> leader) {
        return "leader "
                + leader.map(holder -> holder.token() + " " + holder.value()).orElse("none");
    }

    static String quote(String text) {
        return '"' + text.replaceAll("[\"\\\\]", "\\\\$0") + '"';
    }

    private static String grant(long token, OptionalInt slot, List<Integer> slots) {
        return "\"token\":\"" + token + "\",\"slot\":" + (slot.isPresent() ? slot.getAsInt() : "null") + ",\"slots\":"
                + slots;
    }
}
