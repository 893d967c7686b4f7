import leasehold.client.LockEvent;

/** The {@code watch} command. It is left out for released clients that have no watches. */
final class Watches {
    static void start(Driver driver, String name) {
        var events = driver.locks.watch(name);
        var leaders = driver.locks.watchLeader(name);
        driver.tasks.execute(() -> {
            for (var event : events) {
                driver.report("events", event.type() == LockEvent.Type.GAP ? "gap" : "change", "");
            }
        });
        driver.tasks.execute(() -> {
            for (var leader : leaders) {
                leader.ifPresent(holder -> driver.report("leaders", "leader", holder.token()));
            }
        });
    }
}
