package leasehold.client.internal.hold;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import leasehold.client.internal.selection.Constants;

/** The background releases that are still in progress. Confined to the event loop. */
final class PendingReleases {
    private final Map<String, List<CompletableFuture<Void>>> byName = new HashMap<>();
    private final Set<CompletableFuture<Void>> oldestFirst = new LinkedHashSet<>();

    /**
     * Registers a release. The caller must complete the returned future on the event loop when the release finishes.
     */
    CompletableFuture<Void> add(List<String> names) {
        var release = new CompletableFuture<Void>();
        oldestFirst.add(release);
        release.thenRun(() -> oldestFirst.remove(release));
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
     * there are none. If too many are pending, it also waits for the oldest one, which provides backpressure.
     */
    CompletableFuture<Void> blockersOf(List<String> names) {
        if (byName.isEmpty()) {
            return null;
        }
        var releases = new ArrayList<CompletableFuture<Void>>();
        for (var name : names) {
            releases.addAll(byName.getOrDefault(name, List.of()));
        }
        if (oldestFirst.size() >= Constants.PENDING_RELEASES_MAX) {
            releases.add(oldestFirst.iterator().next());
        }
        return releases.isEmpty() ? null : CompletableFuture.allOf(releases.toArray(CompletableFuture<?>[]::new));
    }
}
