import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;

import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** The documented behaviours of Redisson's locks, between two clients that may use different nodes. */
final class Behaviours {
    private static final long WATCHDOG_MS = 4_500;
    private static final long WAIT_S = 60;
    /** Longer than the test may run, so that an expiry cannot be mistaken for a release. */
    private static final long LONG_TTL_S = 600;
    private static final int CHURN_THREADS = 2;
    private static final long CHURN_HOLD_MS = 40;
    private static final Map<String, BiFunction<RedissonClient, String, RLock>> LOCK_TYPES = Map.of(
        "RFencedLock", RedissonClient::getFencedLock,
        "RLock", RedissonClient::getLock,
        "RSpinLock", RedissonClient::getSpinLock);

    private final Server server;
    private final RedissonClient client;
    private final RedissonClient otherClient;

    private interface Behaviour {
        void check() throws Exception;
    }

    private interface LockBehaviour {
        /** Both arguments are the same unused lock, from different clients. */
        void check(RLock mine, RLock theirs) throws Exception;
    }

    Behaviours(Server server, Server otherServer) {
        this.server = server;
        client = server.connect(new Config().setLockWatchdogTimeout(WATCHDOG_MS));
        otherClient = otherServer.connect(new Config());
    }

    List<Callable<Void>> all() {
        Map<String, LockBehaviour> common = Map.of(
            "counts re-entries", this::countsReentries,
            "excludes other clients", this::excludesOtherClients,
            "passes to a waiter on release", this::passesToWaiterOnRelease,
            "passes to a waiter on expiry", this::passesToWaiterOnExpiry);
        List<Callable<Void>> all = new ArrayList<>();
        LOCK_TYPES.forEach((type, lock) -> common.forEach((title, behaviour) -> {
            String name = unusedName();
            all.add(task(type + " " + title, () -> behaviour.check(lock.apply(client, name), lock.apply(otherClient, name))));
        }));
        all.add(task("fencing tokens increase", this::fencingTokensIncrease));
        all.add(task("the watchdog keeps locks during churn", this::watchdogKeepsLocksDuringChurn));
        all.add(task("a MultiLock without a lease time works", this::multiLockWithoutLeaseTime));
        if (Native.BINARY != null) {
            all.add(task("a MultiLock with a lease time names its setting", this::multiLockWithLeaseTime));
            unsupportedCalls().forEach((title, call) -> all.add(task(title + " is rejected", () -> {
                String message = Check.fails(RedisException.class, call).getMessage();
                Check.that(message.contains("Java client"), "the error does not mention the Java client: " + message);
            })));
        }
        return all;
    }

    private Callable<Void> task(String title, Behaviour behaviour) {
        String line = "Redisson " + server.addresses() + ": " + title;
        return () -> {
            try {
                behaviour.check();
            } catch (Exception | AssertionError error) {
                throw new AssertionError(line, error);
            }
            System.out.println(line);
            return null;
        };
    }

    private void countsReentries(RLock mine, RLock theirs) throws Exception {
        for (int count = 1; count <= 3; count++) {
            mine.lock(LONG_TTL_S * count, SECONDS);
            Check.equal(count, mine.getHoldCount(), "the hold count");
            Check.within(LONG_TTL_S * (count - 1), MILLISECONDS.toSeconds(mine.remainTimeToLive()), LONG_TTL_S * count);
        }
        for (int count = 2; count >= 0; count--) {
            Check.that(!theirs.tryLock(), "the lock was released before the last unlock");
            mine.unlock();
            Check.equal(count, mine.getHoldCount(), "the hold count");
        }
        Check.that(!theirs.isLocked(), "the last unlock did not release the lock");
        checkUnlockFails(mine);
    }

    private void excludesOtherClients(RLock mine, RLock theirs) throws Exception {
        Check.that(mine.tryLock(0, LONG_TTL_S, SECONDS), "a free lock was denied");
        Native.holds(mine.getName(), Server.owner(client));
        Check.that(!theirs.tryLock(200, MILLISECONDS), "a held lock was granted");
        Check.that(theirs.isLocked() && !theirs.isHeldByCurrentThread(), "the other client sees the wrong holder");
        checkUnlockFails(theirs);
        Check.that(mine.isHeldByCurrentThread(), "another client's unlock released the lock");
        mine.unlock();
    }

    private void passesToWaiterOnRelease(RLock mine, RLock theirs) throws Exception {
        mine.lock(LONG_TTL_S, SECONDS);
        CompletableFuture<Void> waiter = theirs.lockAsync(LONG_TTL_S, SECONDS).toCompletableFuture();
        // This shares the waiter's subscription, and lasts long enough for the waiter to block.
        Check.that(!theirs.tryLock(2, SECONDS) && !waiter.isDone(), "a held lock was granted");
        mine.unlock();
        waiter.get(WAIT_S, SECONDS);
        theirs.unlock();
    }

    private void passesToWaiterOnExpiry(RLock mine, RLock theirs) throws Exception {
        long started = Native.now();
        mine.lock(1, SECONDS);
        Check.that(theirs.tryLock(WAIT_S, LONG_TTL_S, SECONDS), "the lock did not expire");
        // Redis truncates its clock to milliseconds.
        Check.that(Native.now() - started >= MILLISECONDS.toNanos(999), "the lock expired early");
        checkUnlockFails(mine);
        Check.equal(1, theirs.getHoldCount(), "the next holder's hold count");
        theirs.unlock();
    }

    private void fencingTokensIncrease() throws Exception {
        String name = unusedName();
        long previous = 0;
        for (RedissonClient holder : List.of(client, otherClient, client)) {
            var lock = holder.getFencedLock(name);
            long token = lock.lockAndGetToken(LONG_TTL_S, SECONDS);
            Check.that(token > previous, "token " + token + " was granted after " + previous);
            Check.equal(token, lock.getToken(), "the current token");
            var contender = (holder == client ? otherClient : client).getFencedLock(name);
            Check.that(contender.tryLockAndGetToken(0, LONG_TTL_S, SECONDS) == null, "a denied client received a token");
            // Redis increments the token on re-entry. Leasehold returns the token of the same grant.
            previous = lock.lockAndGetToken(LONG_TTL_S, SECONDS);
            Check.equal(Native.BINARY == null ? token + 1 : token, previous, "the token after re-entry");
            lock.unlock();
            lock.unlock();
        }
    }

    /** The watchdog renews all of a client's locks in one script, which races with the other threads' unlocks. */
    private void watchdogKeepsLocksDuringChurn() throws Exception {
        List<RLock> held = LOCK_TYPES.values().stream().map(lock -> lock.apply(client, unusedName())).toList();
        held.forEach(RLock::lock);
        held.forEach(RLock::lock);
        // This lock is not renewed. Once it expires, the others have outlived their first TTL.
        RLock timer = otherClient.getLock(unusedName());
        timer.lock(WATCHDOG_MS, MILLISECONDS);
        Check.concurrently(Collections.nCopies(CHURN_THREADS, () -> {
            RLock lock = client.getLock(unusedName());
            for (boolean running = true; running; lock.unlock()) {
                lock.lock();
                Thread.sleep(CHURN_HOLD_MS);
                running = timer.isLocked();
            }
            return null;
        }));
        for (RLock lock : held) {
            Check.equal(2, lock.getHoldCount(), "the hold count after renewals");
            lock.unlock();
            lock.unlock();
        }
    }

    private void multiLockWithoutLeaseTime() throws Exception {
        RLock first = client.getLock(unusedName());
        RLock both = client.getMultiLock(first, client.getLock(unusedName()));
        Check.that(both.tryLock(WAIT_S, SECONDS) && first.isHeldByCurrentThread(), "free locks were denied");
        both.unlock();
        Check.that(!first.isLocked(), "the unlock left a lock held");
    }

    private void multiLockWithLeaseTime() {
        RLock both = client.getMultiLock(client.getLock(unusedName()), client.getLock(unusedName()));
        String message = Check.fails(RuntimeException.class, () -> both.tryLock(WAIT_S, 10, SECONDS)).getMessage();
        Check.that(message.contains("del-without-owner-check"), "the error does not name the setting: " + message);
    }

    private Map<String, Callable<?>> unsupportedCalls() {
        return Map.of(
            "a fair lock", () -> client.getFairLock(unusedName()).tryLock(),
            "a fair lock with a wait", () -> client.getFairLock(unusedName()).tryLock(1, SECONDS),
            "a read lock", () -> client.getReadWriteLock(unusedName()).readLock().tryLock(),
            "a write lock", () -> client.getReadWriteLock(unusedName()).writeLock().tryLock(),
            "creating a semaphore", () -> client.getSemaphore(unusedName()).trySetPermits(2));
    }

    private static void checkUnlockFails(RLock lock) {
        Check.fails(IllegalMonitorStateException.class, () -> {
            lock.unlock();
            return null;
        });
    }

    private static String unusedName() {
        return "redisson-" + UUID.randomUUID();
    }
}
