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
    /**
     * The shortest delay after which Redisson resends a command. Each copy of an acquire raises the hold count, on Redis too, so the
     * count may be higher after a slower acquire. A resent unlock has a latch, and must never lower the count twice.
     */
    private static final long RESEND_NS_MIN = MILLISECONDS.toNanos(500);
    private static final long WHOLE_RUN_TTL_MS = 3_600_000;

    private final RedissonClient client;
    private final String[] locks = System.getenv("LEASEHOLD_LOCKS").split(",");
    private volatile boolean stopping;

    Contend(Server server) {
        client = server.connect(new Config());
    }

    void run() throws Exception {
        // The workers' locks may expire during a failover. This one must keep its hold count and token through all of them.
        RFencedLock longHeld = client.getFencedLock("long-held:" + client.getId());
        long token = longHeld.lockAndGetToken(WHOLE_RUN_TTL_MS, MILLISECONDS);
        longHeld.lock(WHOLE_RUN_TTL_MS, MILLISECONDS);
        int count = longHeld.getHoldCount();
        Check.that(count >= 2, "the hold count after a re-entry is " + count);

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
        long started = Native.now();
        long until = started + MILLISECONDS.toNanos(TTL_MS);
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
        boolean maybeResent = entered - started >= RESEND_NS_MIN;
        try {
            checkHoldCount(lock, 1, maybeResent, until);
            long reentryStarted = Native.now();
            lock.tryLock(0, TTL_MS, MILLISECONDS);
            maybeResent |= Native.now() - reentryStarted >= RESEND_NS_MIN;
            checkHoldCount(lock, 2, maybeResent, until);
            unlock(lock, until);
            checkHoldCount(lock, 1, maybeResent, until);
        } finally {
            new HoldReport(worker, 0, name, Server.owner(client), entered, holder, seen, until).print();
        }
        unlock(lock, until);
        checkHoldCount(lock, 0, maybeResent, until);
    }

    private static void checkHoldCount(RLock lock, int expected, boolean maybeResent, long until) {
        int count = lock.getHoldCount();
        if (Native.now() < until && !(maybeResent && count > expected)) {
            Check.equal(expected, count, "the hold count of " + lock.getName());
        }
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
