import java.util.ArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.LongAdder;
import leasehold.client.Locks;

/** Threads that acquire and release locks until they are stopped. */
final class Load {
    interface Cycle {
        void run(String name) throws InterruptedException;
    }

    final LongAdder cycles = new LongAdder();
    private volatile boolean isStopping;

    void run(String library, String addresses, int callers, String prefix) throws Exception {
        if (library.equals("redis")) {
            var plugin = Class.forName("RedisPlugin").getDeclaredConstructor(String.class);
            runCallers((Cycle) plugin.newInstance(addresses), callers, prefix);
            return;
        }
        try (var locks = Locks.builder().nodes(addresses.split(",")).build()) {
            runCallers(name -> locks.acquire(name).close(), callers, prefix);
        }
    }

    void stop() {
        isStopping = true;
    }

    private void runCallers(Cycle cycle, int count, String prefix) throws Exception {
        var callers = new ArrayList<FutureTask<Void>>();
        for (int caller = 0; caller < count; caller++) {
            var callerPrefix = prefix + caller + "-";
            callers.add(new FutureTask<>(() -> repeat(cycle, callerPrefix)));
        }
        callers.forEach(caller -> new Thread(caller).start());
        for (var caller : callers) {
            caller.get();
        }
    }

    private Void repeat(Cycle cycle, String prefix) throws InterruptedException {
        try {
            for (long number = 0; !isStopping; number++) {
                cycle.run(prefix + number);
                cycles.increment();
            }
            return null;
        } finally {
            // A failed caller stops the others, so that its error is reported at once.
            stop();
        }
    }
}
