package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionException;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.connection.Query;
import leasehold.client.internal.connection.Query.Kind;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.HoldHandle;
import leasehold.client.internal.selection.Constants;

/** Reads and watches the locks of one namespace. */
record Reads(Engine engine) {
    private static final long REFUSAL_LOOKUP_TIMEOUT = SECONDS.toNanos(1);
    private static final long WATCH_WAIT_MS = NANOSECONDS.toMillis(Constants.WATCH_POLL);
    private static final long PAGE_SIZE = 1_000;

    LockInfo get(String name) {
        return new LockInfo(read(Kind.GET, Map.of("name", name)));
    }

    List<LockInfo> list(String prefix) {
        var locks = new ArrayList<LockInfo>();
        var pageToken = "";
        do {
            var page = read(Kind.LIST, Map.of("prefix", prefix, "page_size", PAGE_SIZE, "page_token", pageToken));
            page.objects("locks").forEach(lock -> locks.add(new LockInfo(lock)));
            pageToken = page.string("next_page_token");
        } while (!pageToken.isEmpty());
        return List.copyOf(locks);
    }

    /** Starts a watch. {@code selector} is {@code name} or {@code prefix}. */
    Watch<LockEvent> watch(String selector, String target) {
        return new Watch<>(engine, new Events(selector, target), read(Kind.WATCH, Map.of(selector, target)));
    }

    Watch<Optional<LockHolder>> watchLeader(String name) {
        read(Kind.WATCH, Map.of("name", name)); // Fails now if the nodes do not support watches.
        return new Watch<>(engine, new Leaders(name), read(Kind.GET, Map.of("name", name)));
    }

    /** Describes the first held or reserved lock of a hold whose wait has timed out. */
    Refusal explainTimeout(HoldHandle handle) {
        long deadline = System.nanoTime() + REFUSAL_LOOKUP_TIMEOUT;
        // Leave the queue first, so that this hold is not counted as a waiter.
        handle.awaitFinished(REFUSAL_LOOKUP_TIMEOUT);
        try {
            for (var name : handle.names()) {
                var lock = new LockInfo(join(start(Kind.GET, Map.of("name", name), deadline - System.nanoTime())));
                if (lock.isHeld() || !lock.reservations().isEmpty()) {
                    return lock.toRefusal();
                }
            }
        } catch (LeaseholdException | IllegalStateException unavailable) {
            // Fall back to the hold's last response, which has fewer details.
        }
        return Outcomes.toRefusal(handle.names(), handle.status().lastResponse());
    }

    private Fields read(Kind kind, Map<String, Object> fields) {
        return join(start(kind, fields, Constants.UNREACHABLE));
    }

    private static Fields join(Query query) {
        try {
            return query.result.join();
        } catch (CancellationException closed) {
            throw new IllegalStateException(query.action() + ": this client is closed");
        } catch (CompletionException failed) {
            throw Outcomes.toException(query, failed.getCause());
        }
    }

    private Query start(Kind kind, Map<String, Object> fields, long timeout) {
        var body = new HashMap<>(fields);
        var namespace = engine.settings.namespace();
        body.put("namespace", namespace.isEmpty() ? "default" : namespace);
        var query = new Query(engine.cluster, kind, body, timeout);
        engine.start(query);
        return query;
    }

    private Query poll(String selector, String target, String after) {
        return start(Kind.WATCH, Map.of(selector, target, "after", after, "wait_ms", WATCH_WAIT_MS), Clock.NEVER);
    }

    private final class Events implements Watch.Source<LockEvent> {
        private final String selector;
        private final String target;
        private String revision;
        private boolean hasGap;

        Events(String selector, String target) {
            this.selector = selector;
            this.target = target;
        }

        @Override
        public Query nextQuery() {
            return hasGap ? start(Kind.WATCH, Map.of(selector, target), Clock.NEVER) : poll(selector, target, revision);
        }

        @Override
        public List<LockEvent> apply(Fields response) {
            // A gap is delivered only after the restart, so that a read in reaction to it misses nothing.
            var events = hasGap ? List.of(Query.GAP) : response.objects("events");
            hasGap = response == Query.GAP;
            revision = response.revision();
            return events.stream()
                    .filter(event -> !event.string("type").startsWith("session_"))
                    .map(LockEvent::new)
                    .toList();
        }
    }

    /** Alternates between reading the lock and waiting for a change. Reads are linearizable, so they never go back. */
    private final class Leaders implements Watch.Source<Optional<LockHolder>> {
        private static final Set<String> QUEUE_EVENTS = Set.of("queued", "wait_ended");

        private final String name;
        private String revision;
        private boolean needsRead = true;
        /** The token and value that were last delivered. Null before the first read. */
        private List<?> delivered;

        Leaders(String name) {
            this.name = name;
        }

        @Override
        public Query nextQuery() {
            return needsRead ? start(Kind.GET, Map.of("name", name), Clock.NEVER) : poll("name", name, revision);
        }

        @Override
        public List<Optional<LockHolder>> apply(Fields response) {
            revision = response.revision();
            if (!needsRead) {
                needsRead = response == Query.GAP
                        || response.objects("events").stream()
                                .anyMatch(event -> !QUEUE_EVENTS.contains(event.string("type")));
                return List.of();
            }
            needsRead = false;
            var leader = new LockInfo(response).leader();
            var previous = delivered;
            delivered = leader.<List<?>>map(holder -> List.of(holder.token(), holder.value()))
                    .orElse(List.of());
            return delivered.equals(previous) ? List.of() : List.of(leader);
        }
    }
}
