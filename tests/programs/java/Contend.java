import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;

/**
 * Workers on different nodes contend for few locks until standard input ends; a JSON line for every hold. Workers take the libraries
 * in turn. One whose node does not answer goes on through the next one.
 */
final class Contend {
    private static final Duration LEASE = Duration.ofSeconds(5);
    /** ShedLock reckons by the wall clock, and cuts off parts of a millisecond. */
    private static final Duration COUNTED = LEASE.minusMillis(10);
    private static final int PAUSE_MS_MAX = 200;

    private final List<Server> servers;
    private final String[] locks = System.getenv("LEASEHOLD_LOCKS").split(",");
    private volatile boolean stopping;

    Contend(List<Server> servers) {
        this.servers = servers;
    }

    private record Hold(long entered, String owner, Runnable release) {}

    private interface Library {
        /** Takes a lock once; null when another holds it. */
        Hold take(String lock);
    }

    void run() throws IOException, InterruptedException {
        List<Thread> workers = new ArrayList<>();
        for (int number = 0; number < Integer.parseInt(System.getenv("LEASEHOLD_WORKERS")); number++) {
            int worker = number;
            workers.add(new Thread(() -> work(worker)));
        }
        workers.forEach(Thread::start);
        System.in.readAllBytes();
        stopping = true;
        for (Thread worker : workers) {
            worker.join();
        }
    }

    private void work(int number) {
        String worker = "java-" + number;
        int node = number % servers.size();
        Library library = library(number, servers.get(node));
        while (!stopping) {
            try {
                Thread.sleep(ThreadLocalRandom.current().nextInt(PAUSE_MS_MAX));
                String lock = locks[ThreadLocalRandom.current().nextInt(locks.length)];
                long started = Native.now();
                Hold hold = library.take(lock);
                if (hold != null) {
                    tell(worker, node, lock, hold, started + COUNTED.toNanos());
                    hold.release().run();
                }
            } catch (Exception error) {
                System.err.println(worker + ": " + error + ": " + error.getCause());
                node = (node + 1) % servers.size();
                // A registry that goes on takes back what it failed to unlock, as the same holder.
                library = library(number, servers.get(node));
            }
        }
    }

    private Library library(int worker, Server server) {
        return switch (worker % 3) {
            case 0 -> spring(RedisLockType.SPIN_LOCK, server);
            case 1 -> spring(RedisLockType.PUB_SUB_LOCK, server);
            default -> shedLock(server);
        };
    }

    /** A registry makes the key PREFIX:NAME. */
    private Library spring(RedisLockType type, Server server) {
        int colon = locks[0].lastIndexOf(':');
        var registry = new RedisLockRegistry(server.connections, locks[0].substring(0, colon), LEASE);
        registry.setRedisLockType(type);
        return key -> {
            var lock = registry.obtain(key.substring(colon + 1));
            return lock.tryLock() ? new Hold(Native.now(), server.keys.opsForValue().get(key), lock::unlock) : null;
        };
    }

    /** A provider makes the key PREFIX:ENVIRONMENT:NAME. */
    private Library shedLock(Server server) {
        return key -> {
            String[] parts = key.split(":");
            var provider = new RedisLockProvider.Builder(server.connections)
                .keyPrefix(parts[0]).environment(parts[1]).safeUpdate(true).build();
            return provider.lock(new LockConfiguration(Instant.now(), parts[2], LEASE, Duration.ZERO))
                .map(lock -> new Hold(Native.now(), server.keys.opsForValue().get(key), lock::unlock)).orElse(null);
        };
    }

    private static void tell(String worker, int node, String lock, Hold hold, long until) throws Exception {
        String holder = Native.holder(lock);
        new HoldReport(worker, node, lock, hold.owner(), hold.entered(), holder, Native.now(), until).print();
    }
}
