package leasehold.client.internal.hold;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Function;

/**
 * The actors of a client: threads or tasks that wait for one lock at a time. The cluster uses them to detect deadlocks.
 *
 * <p>A hold that has ended locally may still exist in the cluster until a node confirms its release. Waiting behind
 * that hold would look like a deadlock, so the actor continues under a new client id.
 */
public final class Actors {
    private static final class Actor {
        private String clientId = UUID.randomUUID().toString();
        private final List<HoldHandle> holds = new ArrayList<>();
    }

    private final Map<String, Actor> actors = new HashMap<>();

    /** Starts a hold for the named actor. The factory receives the id to send in the {@code client} field. */
    public synchronized HoldHandle startHold(String name, Function<String, HoldHandle> factory) {
        actors.values().removeIf(actor -> {
            actor.holds.removeIf(HoldHandle::isReleaseConfirmed);
            return actor.holds.isEmpty();
        });
        var actor = actors.computeIfAbsent(name, key -> new Actor());
        if (actor.holds.stream().anyMatch(earlier -> !earlier.isWaiting() && !earlier.isHeld())) {
            actor.clientId = UUID.randomUUID().toString();
            actor.holds.clear();
        }
        var handle = factory.apply(actor.clientId);
        actor.holds.add(handle);
        return handle;
    }
}
