package leasehold.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * The background releases that are neither confirmed nor given up, by lock name. Confined to the loop.
 *
 * <p>They need no limit: each one follows a grant by the same nodes, and is given up after its TTL.
 */
final class PendingReleases {
    private final Map<String, List<CompletableFuture<Void>>> byName = new HashMap<>();

    /** Registers a release. The caller completes the returned future, on the loop, when the release has ended. */
    CompletableFuture<Void> add(List<String> names) {
        var release = new CompletableFuture<Void>();
        for (var name : names) {
            var releases = byName.computeIfAbsent(name, key -> new ArrayList<>());
            releases.add(release);
            release.thenRun(() -> {
                releases.remove(release);
                if (releases.isEmpty()) {
                    byName.remove(name);
                }
            });
        }
        return release;
    }

    /** Returns a future for the end of all releases of these locks that are pending now, or null if there are none. */
    CompletableFuture<Void> allOf(List<String> names) {
        if (byName.isEmpty()) {
            return null;
        }
        var releases = new ArrayList<CompletableFuture<Void>>();
        for (var name : names) {
            releases.addAll(byName.getOrDefault(name, List.of()));
        }
        return releases.isEmpty() ? null : CompletableFuture.allOf(releases.toArray(CompletableFuture<?>[]::new));
    }
}
