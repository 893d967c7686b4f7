package leasehold.client.internal.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.function.Supplier;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.common.Json;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.hold.Engine;
import leasehold.client.internal.hold.Hold;
import leasehold.client.internal.hold.InMemoryCluster;
import leasehold.client.internal.selection.Response;

/** Serves the HTTP API from a {@link MemoryTable}. Confined to the event loop, which all its clients share. */
public final class MemoryTransport implements InMemoryCluster {
    /** A request that gets its response once {@code isReady} is true, or at the deadline. */
    private record Poll(long deadline, BooleanSupplier isReady, Supplier<Object> response) {}

    private final EventLoop loop = new EventLoop(new Clock());
    private final MemoryTable table = new MemoryTable(loop.clock, this::notifyHolder);
    private final EventLoop.Timer timer = loop.newTimer(this::advance);
    private final Map<String, MemoryHold> holdsById = new HashMap<>();
    private final Map<Call, Poll> polls = new LinkedHashMap<>();
    private final Set<Engine> clients = new HashSet<>();

    @Override
    public EventLoop loop() {
        return loop;
    }

    @Override
    public void send(Engine client, Call call) {
        clients.add(client);
        var request = new Fields((Map<?, ?>) Json.read(new String(call.body, UTF_8)));
        var error = Limits.validate(request);
        if (!error.isEmpty()) {
            respond(call, 400, Map.of("reason", "INVALID_FIELD", "message", error));
            return;
        }
        table.advance();
        switch (call.path) {
            case Call.HOLD_PATH -> hold(call, request);
            case Call.LOSS_PATH -> {} // notifyHolder makes a response unnecessary.
            case Call.RELEASE_PATH -> respond(call, 200, release(request));
            case "/v1/lock" -> respond(call, 200, table.describe(request.string("name")));
            case "/v1/locks" -> respond(call, 200, Map.of("locks", table.list(request.string("prefix"))));
            case "/v1/watch" ->
                poll(
                        call,
                        request,
                        () -> !events(request).isEmpty(),
                        () -> Map.of("events", events(request), "revision", Integer.toString(table.events.size())));
            default -> throw new AssertionError(call.path);
        }
        advance();
    }

    /** Applies a change on the event loop, and waits for its result. Must be called from outside the loop. */
    public <T> T modify(Function<MemoryTable, T> change) {
        return CompletableFuture.supplyAsync(
                        () -> {
                            var result = change.apply(table);
                            advance();
                            return result;
                        },
                        loop::run)
                .join();
    }

    private void hold(Call call, Fields request) {
        var hold = holdsById.computeIfAbsent(request.string("id"), id -> admit(call, request));
        if (hold == null) {
            return;
        }
        if (hold.endReason.isEmpty()) {
            hold.endsAt = Math.max(
                    hold.endsAt, loop.clock.now() + request.millis("ttl_ms").toNanos());
        }
        poll(call, request, () -> hold.state != MemoryHold.State.QUEUED, () -> describe(hold));
    }

    /** Adds a new hold to the table, or responds with a rejection and returns null. */
    private MemoryHold admit(Call call, Fields request) {
        var hold = new MemoryHold(request);
        var blocked = table.findBlocked(hold);
        var cycle = table.findCycle(hold);
        if (hold.claims.stream().anyMatch(table::hasLimitConflict)) {
            respond(call, 409, Map.of("reason", "LIMIT_CONFLICT", "message", "the semaphore has another limit"));
        } else if (blocked.isPresent() && !request.map().containsKey("wait_ms")) {
            respond(
                    call,
                    200,
                    new Fields(table.describe(blocked.get().name))
                            .toRefusedResponse()
                            .map());
        } else if (!cycle.isEmpty()) {
            respond(call, 200, Map.of("state", "refused", "reason", "deadlock", "cycle", cycle));
        } else {
            table.add(hold);
            return hold;
        }
        return null;
    }

    private Map<String, Object> describe(MemoryHold hold) {
        return switch (hold.state) {
            case QUEUED -> Map.of("state", "waiting");
            case HELD ->
                Map.of(
                        "state",
                        "held",
                        "ttl_ms",
                        hold.request.number("ttl_ms"),
                        Hold.MIN_HOLD,
                        hold.request.number(Hold.MIN_HOLD),
                        "locks",
                        hold.claims.stream()
                                .map(claim -> claim.toJson(loop.clock.now()))
                                .toList());
            case RESERVED, ENDED -> hold.lostResponse();
        };
    }

    private Map<String, Object> release(Fields request) {
        var hold = holdsById.get(request.string("id"));
        if (hold != null && hold.endReason.isEmpty()) {
            table.end(hold, "released");
        }
        var reason = hold == null ? "unknown" : hold.endReason;
        return Map.of("released", reason.equals("released"), "reason", reason);
    }

    private List<?> events(Fields request) {
        var after = request.string("after");
        var name = request.string("name");
        int end = table.events.size();
        return table.events.subList(after.isEmpty() ? end : Integer.parseInt(after), end).stream()
                .filter(event -> name.isEmpty()
                        ? event.string("name").startsWith(request.string("prefix"))
                        : event.string("name").equals(name))
                .map(Fields::map)
                .toList();
    }

    /** Reports a loss at once. A new holder has no loss poll yet, and tests should not have to wait for one. */
    private void notifyHolder(MemoryHold hold) {
        var token = Long.toString(hold.claims.get(0).token);
        clients.stream()
                .flatMap(client -> client.holds().stream())
                .filter(handle -> handle.status().tokens().contains(token))
                .findAny()
                .ifPresent(handle -> handle.lose(new Fields(hold.lostResponse())));
    }

    private void poll(Call call, Fields request, BooleanSupplier isReady, Supplier<Object> response) {
        polls.put(call, new Poll(loop.clock.now() + request.millis("wait_ms").toNanos(), isReady, response));
    }

    private void advance() {
        long wakeAt = table.advance();
        for (var call : List.copyOf(polls.keySet())) {
            var poll = polls.get(call);
            if (call.isDone() || poll.isReady().getAsBoolean() || poll.deadline() <= loop.clock.now()) {
                polls.remove(call);
                // Build the response on delivery, so that it reflects a force-release in between.
                loop.run(() -> call.complete(
                        new Response(200, Fields.of(poll.response().get()), "")));
            } else {
                wakeAt = Math.min(wakeAt, poll.deadline());
            }
        }
        if (wakeAt == Clock.NEVER) {
            timer.cancel();
        } else {
            timer.setAt(wakeAt);
        }
    }

    private void respond(Call call, int status, Object response) {
        loop.run(() -> call.complete(new Response(status, Fields.of(response), "")));
    }
}
