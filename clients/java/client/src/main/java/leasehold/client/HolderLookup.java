package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/** Looks up the holders of a lock after a wait for it has timed out. */
final class HolderLookup {
    private static final long TIMEOUT = SECONDS.toNanos(1);

    private HolderLookup() {}

    /**
     * Returns the fields of a {@link Refusal} for the first lock that is held. Falls back to the hold's last response
     * if no lock is held or the lookup fails.
     */
    static Map<?, ?> find(Engine engine, String namespace, HoldDriver driver) {
        long deadline = System.nanoTime() + TIMEOUT;
        driver.awaitFinished(TIMEOUT); // Leave the queue first, so that this hold is not counted as a waiter.
        for (var name : driver.names()) {
            var query = Map.<String, Object>of("namespace", namespace.isEmpty() ? "default" : namespace, "name", name);
            var lock = fetchLock(engine, query, deadline - System.nanoTime());
            if (lock == null) {
                break;
            }
            if (lock.get("holders") instanceof List<?> holders && !holders.isEmpty()) {
                var refusal = new HashMap<Object, Object>(lock);
                refusal.put("waiters", lock.get("waiter_count"));
                return refusal;
            }
        }
        return driver.status().lastResponse();
    }

    private static Map<?, ?> fetchLock(Engine engine, Map<String, Object> query, long timeout) {
        var result = new CompletableFuture<Map<?, ?>>();
        var call = new Call(engine.cluster.preferred(), "/v1/lock", query, false) {
            @Override
            void onResponse(int status, Object response) {
                result.complete(status == 200 && response instanceof Map<?, ?> lock ? lock : null);
            }

            @Override
            void onFailure(String message, boolean isTransient) {
                result.complete(null);
            }
        };
        engine.loop.run(() -> call.node.send(call));
        try {
            return result.get(timeout, NANOSECONDS);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        } catch (TimeoutException | ExecutionException noResponse) {
            // The caller falls back to a less detailed result.
        }
        engine.loop.run(call::cancel);
        return null;
    }
}
