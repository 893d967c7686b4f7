package leasehold.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * The background releases that are still in progress, by lock name. Confined to the event loop.
 *
 * <p>No size limit is needed: each release follows a grant from the same nodes, and is abandoned after its TTL.
 */
final class PendingReleases {
    private final Map<String, List<CompletableFuture<Void>>> byName = new HashMap<>();

    /**
     * Registers a release. The caller must complete the returned future on the event loop when the release finishes.
     */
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

    /**
     * Returns a future that completes when all currently pending releases of these locks have finished, or null if
     * there are none.
     */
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
