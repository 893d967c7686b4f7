package leasehold.client;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import leasehold.client.MemoryHold.Claim;
import leasehold.client.MemoryHold.State;

/** The locks and events of a {@link FakeLocks}. Confined to the event loop. */
final class MemoryTable {
    /** An event's revision is its index plus 1. */
    final List<Fields> events = new ArrayList<>();

    private final Clock clock;
    private final Consumer<MemoryHold> onForceRelease;
    /** In order of arrival. */
    private final List<MemoryHold> holds = new ArrayList<>();
    /** The claims of {@link #holds} by lock name, in order of arrival. */
    private final Map<String, List<Claim>> claims = new HashMap<>();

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

    boolean isHeld(String name) {
        return claims(name, State.HELD).findAny().isPresent();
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
    void occupy(String name) {
        var hold = new MemoryHold(new Fields(Map.of("locks", List.of(name), "owner", "another-client")));
        hold.endsAt = Hold.NEVER;
        insert(hold);
        grant(hold);
    }

    /** Ends the grants and reservations of a lock. Returns whether it had any. */
    boolean forceRelease(String name) {
        var granted = claims(name).stream()
                .map(Claim::hold)
                .filter(hold -> hold.state != State.QUEUED)
                .toList();
        for (var hold : granted) {
            end(hold, "forced");
            onForceRelease.accept(hold);
        }
        return !granted.isEmpty();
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
        holds.stream().filter(hold -> hold.endsAt <= now).toList().forEach(hold -> end(hold, "expired"));
        for (var hold : holds) {
            if (hold.state == State.QUEUED && findBlocked(hold).isEmpty()) {
                grant(hold);
            }
        }
        return holds.stream().mapToLong(hold -> hold.endsAt).min().orElse(Hold.NEVER);
    }

    List<Map<String, Object>> list(String prefix) {
        return claims.keySet().stream()
                .filter(name -> name.startsWith(prefix) && !claims(name).isEmpty())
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
        json.put("revision", (long) events.size());
        return json;
    }

    private void insert(MemoryHold hold) {
        holds.add(hold);
        for (var claim : hold.claims) {
            claims.computeIfAbsent(claim.name, name -> new ArrayList<>()).add(claim);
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
            } else if (isAhead) {
                return false;
            }
        }
        return permits <= claim.limit;
    }

    private void grant(MemoryHold hold) {
        hold.state = State.HELD;
        hold.grantedAt = clock.now();
        for (var claim : hold.claims) {
            claim.token = ++lastToken;
            if (claim.permits == 1) {
                var taken = claims(claim.name).stream().map(other -> other.slot).collect(Collectors.toSet());
                claim.slot = 0L;
                while (taken.contains(claim.slot)) {
                    claim.slot++;
                }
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
