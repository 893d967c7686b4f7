import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.IntStream;

import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/**
 * Workers acquire and re-enter a few locks until standard input ends, and print a JSON line for every hold. A wrong hold count or
 * fencing token ends the program with an error.
 */
final class Contend {
    private static final long TTL_MS = 5_000;
    private static final long WAIT_MS = 200;
    private static final int PAUSE_MS_MAX = 200;
    private static final long WHOLE_RUN_TTL_MS = 3_600_000;

    private final SentAcquires sent = new SentAcquires();
    private final RedissonClient client;
    private final String[] locks = System.getenv("LEASEHOLD_LOCKS").split(",");
    private volatile boolean stopping;

    Contend(Server server) {
        client = server.connect(new Config().setNettyHook(sent));
    }

    void run() throws Exception {
        // The workers' locks may expire during a failover. This one must keep its hold count and token through all of them.
        RFencedLock longHeld = client.getFencedLock("long-held:" + client.getId());
        sent.start(Server.owner(client));
        long token = longHeld.lockAndGetToken(WHOLE_RUN_TTL_MS, MILLISECONDS);
        longHeld.lock(WHOLE_RUN_TTL_MS, MILLISECONDS);
        checkHoldCount(longHeld, 2, sent.finish(Server.owner(client)) - 2, Long.MAX_VALUE);
        int count = longHeld.getHoldCount();

        List<Thread> workers = IntStream.range(0, Integer.parseInt(System.getenv("LEASEHOLD_WORKERS")))
            .mapToObj(number -> start(() -> work(number))).toList();
        System.in.readAllBytes();
        stopping = true;
        for (Thread worker : workers) {
            worker.join();
        }

        Check.equal(count, longHeld.getHoldCount(), "the hold count of the long-held lock");
        Check.equal(token, longHeld.getToken(), "the token of the long-held lock");
    }

    private void work(int number) throws InterruptedException {
        while (!stopping) {
            Thread.sleep(ThreadLocalRandom.current().nextInt(PAUSE_MS_MAX));
            // A failed call leaves the hold count unknown. A new thread is a new owner, whose count starts at 0.
            start(() -> {
                try {
                    holdOnce("redisson-" + number);
                } catch (RedisException error) {
                    System.err.printf("redisson-%d: %.300s%n", number, error);
                } finally {
                    sent.finish(Server.owner(client));
                }
            }).join();
        }
    }

    private void holdOnce(String worker) throws Exception {
        String name = locks[ThreadLocalRandom.current().nextInt(locks.length)];
        RLock lock = switch (ThreadLocalRandom.current().nextInt(3)) {
            case 0 -> client.getLock(name);
            case 1 -> client.getSpinLock(name);
            default -> client.getFencedLock(name);
        };
        String owner = Server.owner(client);
        sent.start(owner);
        long until = Native.now() + MILLISECONDS.toNanos(TTL_MS);
        Long token = null;
        if (lock instanceof RFencedLock fenced) {
            token = fenced.tryLockAndGetToken(WAIT_MS, TTL_MS, MILLISECONDS);
            if (token == null) {
                return;
            }
        } else if (!lock.tryLock(WAIT_MS, TTL_MS, MILLISECONDS)) {
            return;
        }
        long entered = Native.now();
        String holder = Native.holder(name);
        long seen = Native.now();
        if (token != null && holder != null && seen < until) {
            Check.that(holder.contains("\"token\":\"" + token + "\""), "token " + token + " is not that of " + holder);
        }
        int resends = sent.finish(owner) - 1;
        try {
            checkHoldCount(lock, 1, resends, until);
            sent.start(owner);
            lock.tryLock(0, TTL_MS, MILLISECONDS);
            resends += sent.finish(owner) - 1;
            checkHoldCount(lock, 2, resends, until);
            unlock(lock, until);
            checkHoldCount(lock, 1, resends, until);
        } finally {
            new HoldReport(worker, 0, name, owner, entered, holder, seen, until).print();
        }
        unlock(lock, until);
        checkHoldCount(lock, 0, resends, until);
    }

    /**
     * Each resent acquire may raise the hold count by one, on Redis too. A resent unlock has a latch, and must never lower the count twice.
     */
    private static void checkHoldCount(RLock lock, int expected, int resends, long until) {
        int count = lock.getHoldCount();
        Check.that(Native.now() >= until || expected <= count && count <= expected + resends,
            "the hold count of %s is %d instead of %d, after %d resends".formatted(lock.getName(), count, expected, resends));
    }

    private static void unlock(RLock lock, long until) {
        try {
            lock.unlock();
        } catch (IllegalMonitorStateException error) {
            Check.that(Native.now() >= until, lock.getName() + " was lost before its TTL ended: " + error);
        }
    }

    private interface Task {
        void run() throws Exception;
    }

    private static Thread start(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Exception error) {
                throw new AssertionError(error);
            }
        });
        thread.start();
        return thread;
    }
}
