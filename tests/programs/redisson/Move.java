import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.OutputStream;
import java.util.List;

import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Holds and contends for locks until standard input ends. tests/system/tests/interop/migration/holds.rs checks the output. */
final class Move {
    private static final long SHORT_TTL_MS = 1_000;
    private static final long WORK_MS = 20;
    private static final int ENTRIES = 3;

    private final RedissonClient client;
    private volatile boolean stopping;

    Move(Server server) {
        client = server.connect(new Config().setUsername(System.getenv("LEASEHOLD_REDIS_USER")));
    }

    void run() throws Exception {
        Check.concurrently(List.of(this::waitForEndOfInput, this::holdReentered, this::contend, this::contend, this::contend));
    }

    private Void waitForEndOfInput() throws Exception {
        System.in.transferTo(OutputStream.nullOutputStream());
        stopping = true;
        return null;
    }

    /** The watchdog renews this lock, which would otherwise expire after 30 s. */
    private Void holdReentered() throws Exception {
        RLock lock = client.getLock("lock:ledger");
        for (int entry = 0; entry < ENTRIES; entry++) {
            lock.lock();
        }
        while (!stopping) {
            try {
                checkCount(lock, ENTRIES);
            } catch (RedisException error) {
                System.err.println(error);
            }
            Thread.sleep(100);
        }
        for (int count = ENTRIES; checkCount(lock, count) && count > 0; count--) {
            lock.unlock();
        }
        return null;
    }

    private static boolean checkCount(RLock lock, int expected) {
        int count = lock.getHoldCount();
        if (count != expected) {
            System.out.println("lost " + lock.getName() + " has a hold count of " + count + " instead of " + expected);
        }
        return count == expected;
    }

    private Void contend() throws Exception {
        var lock = client.getFencedLock("lock:invoices");
        while (!stopping) {
            try {
                // An acquire that threw may have succeeded.
                while (lock.isHeldByCurrentThread()) {
                    lock.unlock();
                }
                long expiry = System.nanoTime() + MILLISECONDS.toNanos(SHORT_TTL_MS);
                Long token = lock.tryLockAndGetToken(200, SHORT_TTL_MS, MILLISECONDS);
                if (token != null) {
                    long acquired = System.nanoTime();
                    Thread.sleep(WORK_MS);
                    long end = Math.min(System.nanoTime(), expiry);
                    System.out.println("hold " + lock.getName() + " " + acquired + " " + end + " " + token);
                    lock.unlock();
                }
            } catch (RuntimeException error) {
                System.err.println(error);
            }
            Thread.sleep(WORK_MS);
        }
        return null;
    }
}
