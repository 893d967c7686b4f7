package leasehold.client.internal.testing;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import leasehold.client.LockMode;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.hold.Hold;
import leasehold.client.internal.testing.MemoryHold.Claim;
import leasehold.client.internal.testing.MemoryHold.State;

/** The locks and events of a {@code FakeLocks}. Confined to the event loop. */
public final class MemoryTable {
    /** A grant of more permits has no slots. */
    private static final int SLOTS_MAX = 256;

    private static final Comparator<MemoryHold> HIGHEST_PRIORITY_FIRST =
            Comparator.comparingLong(MemoryHold::priority).reversed();

    /** An event's revision is its index plus 1. */
    final List<Fields> events = new ArrayList<>();

    private final Clock clock;
    private final Consumer<MemoryHold> onForceRelease;
    /** By priority, and then by arrival. */
    private final List<MemoryHold> holds = new ArrayList<>();
    /** The claims of {@link #holds} by lock name, in the same order. */
    private final Map<String, List<Claim>> claims = new HashMap<>();

    /** When each lock delay ends, by lock name. */
    private final Map<String, Long> delays = new HashMap<>();

    private long lastToken;

    MemoryTable(Clock clock, Consumer<MemoryHold> onForceRelease) {
        this.clock = clock;
        this.onForceRelease = onForceRelease;
    }

    /** Returns the first lock that prevents the hold from being granted now. */
    Optional<Claim> findBlocked(MemoryHold hold) {
        return hold.claims.stream().filter(claim -> !isGrantable(claim)).findFirst();
    }

    boolean hasLimitConflict(Claim claim) {
        return claim.limit > 0
                && claims(claim.name).stream().anyMatch(other -> other.limit > 0 && other.limit != claim.limit);
    }

    public boolean isHeld(String name) {
        return claims(name, State.HELD).findAny().isPresent();
    }

    /** Returns the steps of the deadlock that queueing a new hold would cause, or an empty list. */
    List<Map<String, Object>> findCycle(MemoryHold hold) {
        var cycle = new ArrayList<Map<String, Object>>();
        if (!hold.actor().isEmpty()) {
            findPath(hold, hold, new HashSet<>(), cycle);
        }
        return cycle;
    }

    /** Grants or queues a new hold. */
    void add(MemoryHold hold) {
        insert(hold);
        if (findBlocked(hold).isEmpty()) {
            grant(hold);
        } else {
            emit("queued", hold);
        }
    }

    /** Grants a lock that has no holders to another owner, ahead of its queue. */
    public void occupy(String name) {
        var hold = new MemoryHold(new Fields(Map.of("locks", List.of(name), "owner", "another-client")));
        hold.endsAt = Clock.NEVER;
        insert(hold);
        grant(hold);
    }

    /** Ends the grants and reservations of a lock. Returns whether it had any. */
    public boolean forceRelease(String name) {
        var granted = claims(name).stream()
                .map(Claim::hold)
                .filter(hold -> hold.state != State.QUEUED)
                .toList();
        for (var hold : granted) {
            startDelay(name, hold);
            end(hold, "forced");
            onForceRelease.accept(hold);
        }
        return !granted.isEmpty();
    }

    /** Like {@link #forceRelease}, but also ends the lock delay. */
    public boolean makeFree(String name) {
        boolean wasGranted = forceRelease(name);
        return delays.remove(name) != null || wasGranted;
    }

    /** Ends a wait, a grant or a reservation. */
    void end(MemoryHold hold, String reason) {
        boolean isForced = reason.equals("forced");
        if (hold.state != State.RESERVED) {
            hold.endReason = reason;
            emit(hold.state == State.QUEUED ? "wait_ended" : isForced ? "force_released" : reason, hold);
        }
        hold.endsAt = hold.grantedAt + hold.request.millis(Hold.MIN_HOLD).toNanos();
        if (hold.state == State.HELD && !isForced && hold.endsAt > clock.now()) {
            hold.state = State.RESERVED;
        } else {
            hold.state = State.ENDED;
            holds.remove(hold);
            hold.claims.forEach(claim -> claims(claim.name).remove(claim));
        }
    }

    /** Applies expiries and grants locks to waiters. Returns the time of the next expiry. */
    long advance() {
        long now = clock.now();
        delays.values().removeIf(endsAt -> endsAt <= now);
        for (var expired : holds.stream().filter(hold -> hold.endsAt <= now).toList()) {
            expired.claims.forEach(claim -> startDelay(claim.name, expired));
            end(expired, "expired");
        }
        for (var hold : holds) {
            if (hold.state == State.QUEUED && findBlocked(hold).isEmpty()) {
                grant(hold);
            }
        }
        return Stream.concat(holds.stream().map(hold -> hold.endsAt), delays.values().stream())
                .reduce(Clock.NEVER, Math::min);
    }

    List<Map<String, Object>> list(String prefix) {
        return claims.keySet().stream()
                .filter(name -> name.startsWith(prefix) && (!claims(name).isEmpty() || delays.containsKey(name)))
                .sorted()
                .map(this::describe)
                .toList();
    }

    Map<String, Object> describe(String name) {
        long now = clock.now();
        var json = new HashMap<String, Object>();
        json.put("name", name);
        json.put(
                "holders",
                claims(name, State.HELD).map(claim -> claim.toJson(now)).toList());
        json.put(
                "reservations",
                claims(name, State.RESERVED).map(claim -> claim.toJson(now)).toList());
        json.put("waiter_count", claims(name, State.QUEUED).count());
        json.put("delay_left_ms", NANOSECONDS.toMillis(Math.max(delays.getOrDefault(name, now) - now, 0)));
        json.put("revision", (long) events.size());
        return json;
    }

    private void insert(MemoryHold hold) {
        holds.add(hold);
        holds.sort(HIGHEST_PRIORITY_FIRST);
        for (var claim : hold.claims) {
            claims.computeIfAbsent(claim.name, name -> new ArrayList<>()).add(claim);
            claims(claim.name).sort(Comparator.comparing(Claim::hold, HIGHEST_PRIORITY_FIRST));
        }
    }

    private boolean isGrantable(Claim claim) {
        boolean isAhead = true;
        long permits = claim.permits;
        for (var other : claims(claim.name)) {
            if (other == claim) {
                isAhead = false;
            } else if (other.hold().state != State.QUEUED) {
                permits += other.permits;
                if (claim.mode == LockMode.EXCLUSIVE || other.mode != claim.mode) {
                    return false;
                }
            } else if (isAhead && !overtakes(claim, other)) {
                return false;
            }
        }
        return permits <= claim.limit && !delays.containsKey(claim.name);
    }

    private static boolean overtakes(Claim claim, Claim waiter) {
        return claim.name.equals(waiter.name)
                && claim.hold().priority() > waiter.hold().priority();
    }

    private void startDelay(String name, MemoryHold lost) {
        long delay = lost.request.millis("lock_delay_ms").toNanos();
        if (lost.state == State.HELD && delay > 0) {
            delays.merge(name, clock.now() + delay, Math::max);
        }
    }

    /**
     * Returns whether a hold waits, directly or through other actors, for the new hold {@code target}: for a lock of
     * its actor, or because it would overtake the waiter.
     */
    private boolean findPath(
            MemoryHold waiter, MemoryHold target, Set<String> visited, List<Map<String, Object>> path) {
        for (var claim : waiter.claims) {
            path.add(Map.of("owner", waiter.request.string("owner"), "actor", waiter.actor(), "waits_for", claim.name));
            if (target.claims.stream().anyMatch(wanted -> overtakes(wanted, claim))) {
                return true;
            }
            for (var blocker : blockers(claim)) {
                var actor = blocker.actor();
                if (actor.equals(target.actor()) && blocker.state == State.HELD) {
                    return true;
                }
                var waits = holds.stream()
                        .filter(hold ->
                                hold.state == State.QUEUED && hold.actor().equals(actor));
                if (!actor.isEmpty()
                        && visited.add(actor)
                        && waits.anyMatch(next -> findPath(next, target, visited, path))) {
                    return true;
                }
            }
            path.removeLast();
        }
        return false;
    }

    /** Returns the holders that exclude a claim, and the waiters ahead of it. */
    private List<MemoryHold> blockers(Claim claim) {
        var holders = claims(claim.name, State.HELD).filter(claim::conflictsWith);
        var ahead = claims(claim.name, State.QUEUED).takeWhile(other -> other != claim && !overtakes(claim, other));
        return Stream.concat(holders, ahead).map(Claim::hold).toList();
    }

    private void grant(MemoryHold hold) {
        hold.state = State.HELD;
        hold.grantedAt = clock.now();
        for (var claim : hold.claims) {
            claim.token = ++lastToken;
            if (claim.permits <= SLOTS_MAX) {
                var taken = claims(claim.name).stream()
                        .flatMap(other -> other.slots.stream())
                        .collect(Collectors.toSet());
                claim.slots = Stream.iterate(0L, slot -> slot + 1)
                        .filter(slot -> !taken.contains(slot))
                        .limit(claim.permits)
                        .toList();
            }
        }
        emit("granted", hold);
    }

    private void emit(String type, MemoryHold hold) {
        for (var claim : hold.claims) {
            var event = claim.identity();
            event.put("type", type);
            event.put("reason", hold.endReason);
            event.put("revision", Integer.toString(events.size() + 1));
            events.add(new Fields(event));
        }
    }

    private List<Claim> claims(String name) {
        return claims.getOrDefault(name, List.of());
    }

    private Stream<Claim> claims(String name, State state) {
        return claims(name).stream().filter(claim -> claim.hold().state == state);
    }
}
