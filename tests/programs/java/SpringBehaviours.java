import java.time.Duration;
import java.util.ArrayList;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** RedisLockRegistry, with both of its lock types. */
final class SpringBehaviours {
    private static final String REGISTRY = "spring:tests";
    private static final String KEYS = REGISTRY + ":";
    private static final Duration LEASE = Duration.ofSeconds(20);
    private static final Duration LONG = Duration.ofSeconds(60);
    /** Renewed by the registry after each third of it. */
    private static final Duration SHORT = Duration.ofSeconds(3);
    private static final Duration PATIENCE = Duration.ofSeconds(30);
    private static final int WORKERS = 3;
    private static final int ROUNDS = 3;

    private final Server server;
    private final ThreadPoolTaskScheduler scheduler = new ThreadPoolTaskScheduler();

    SpringBehaviours(Server server) {
        this.server = server;
        scheduler.setDaemon(true);
        scheduler.setPoolSize(2);
        scheduler.initialize();
    }

    List<Callable<Void>> all() {
        List<Callable<Void>> all = new ArrayList<>();
        for (RedisLockType type : RedisLockType.values()) {
            add(all, type, "one holds and another does not", this::oneHolds);
            add(all, type, "the same thread locks again", this::locksAgain);
            add(all, type, "threads and registries take turns", this::takeTurns);
            add(all, type, "a renewal sets the time, for the holder only", this::renewal);
            add(all, type, "the scheduler renews past the first lease", this::renewalByItself);
            add(all, type, "what ran out is another's", this::ranOut);
        }
        return all;
    }

    private interface Behaviour {
        void run(RedisLockType type, String name) throws Exception;
    }

    private void add(List<Callable<Void>> all, RedisLockType type, String what, Behaviour behaviour) {
        all.add(() -> {
            try {
                behaviour.run(type, Server.fresh());
            } catch (Exception | AssertionError error) {
                throw new AssertionError(type + " " + server.address + ": " + what, error);
            }
            server.saw("Spring " + type, what);
            return null;
        });
    }

    /** As in a process of its own: registries share nothing but the servers. */
    private RedisLockRegistry registry(RedisLockType type, Duration lease) {
        var registry = new RedisLockRegistry(server.connections, REGISTRY, lease);
        registry.setRedisLockType(type);
        registry.setIdleBetweenTries(Duration.ofMillis(20));
        return registry;
    }

    private void oneHolds(RedisLockType type, String name) throws Exception {
        var mine = registry(type, LEASE).obtain(name);
        var other = registry(type, LEASE).obtain(name);
        Check.that(mine.tryLock(), "a free lock is taken");
        Check.that(!other.tryLock(), "a held lock is taken by another");
        Check.within(10_000, server.left(KEYS + name), 20_000);
        Native.holds(KEYS + name, server.keys.opsForValue().get(KEYS + name));
        Check.fails(IllegalStateException.class, () -> {
            other.unlock();
            return null;
        });
        mine.unlock();
        Check.that(!server.keys.hasKey(KEYS + name), "an unlocked lock is held");
        Check.that(other.tryLock(Duration.ofSeconds(10), LONG), "a free lock is taken");
        Check.within(50_000, server.left(KEYS + name), 60_000);
        other.unlock();
    }

    private void locksAgain(RedisLockType type, String name) {
        var lock = registry(type, LEASE).obtain(name);
        lock.lock();
        lock.lock();
        lock.unlock();
        Check.that(server.keys.hasKey(KEYS + name), "it is unlocked as often as it was locked");
        lock.unlock();
        Check.that(!server.keys.hasKey(KEYS + name), "an unlocked lock is held");
    }

    private void takeTurns(RedisLockType type, String name) throws Exception {
        var inside = new AtomicInteger();
        ExecutorService threads = Executors.newCachedThreadPool();
        List<Future<?>> workers = new ArrayList<>();
        for (int number = 0; number < WORKERS; number++) {
            var lock = registry(type, LEASE).obtain(name);
            workers.add(threads.submit(() -> {
                for (int round = 0; round < ROUNDS; round++) {
                    lock.lock();
                    Check.that(inside.incrementAndGet() == 1, "two are inside at once");
                    server.left(name);
                    inside.decrementAndGet();
                    lock.unlock();
                }
            }));
        }
        for (Future<?> worker : workers) {
            worker.get(PATIENCE.toSeconds(), TimeUnit.SECONDS);
        }
        threads.shutdown();
    }

    private void renewal(RedisLockType type, String name) {
        var registry = registry(type, LEASE);
        var lock = registry.obtain(name);
        lock.lock();
        registry.renewLock(name, LONG);
        Check.within(50_000, server.left(KEYS + name), 60_000);
        registry.renewLock(name);
        Check.within(10_000, server.left(KEYS + name), 20_000);
        var stranger = registry(type, LEASE);
        Check.fails(IllegalStateException.class, () -> {
            stranger.renewLock(name, LONG);
            return null;
        });
        Check.within(10_000, server.left(KEYS + name), 20_000);
        lock.unlock();
        Check.fails(IllegalStateException.class, () -> {
            registry.renewLock(name);
            return null;
        });
    }

    private void renewalByItself(RedisLockType type, String name) throws Exception {
        var registry = registry(type, SHORT);
        registry.setRenewalTaskScheduler(scheduler);
        var lock = registry.obtain(name);
        lock.lock();
        String owner = server.keys.opsForValue().get(KEYS + name);
        long end = Native.now() + SHORT.plusMillis(500).toNanos();
        while (Native.now() < end) {
            Check.that(owner.equals(server.keys.opsForValue().get(KEYS + name)), "it ran out under its holder");
            TimeUnit.MILLISECONDS.sleep(50);
        }
        lock.unlock();
        Check.that(!server.keys.hasKey(KEYS + name), "an unlocked lock is held");
    }

    private void ranOut(RedisLockType type, String name) throws Exception {
        var late = registry(type, Duration.ofMillis(500)).obtain(name);
        late.lock();
        var next = registry(type, LEASE).obtain(name);
        long end = Native.now() + PATIENCE.toNanos();
        while (!next.tryLock()) {
            Check.that(Native.now() < end, "it does not run out");
            TimeUnit.MILLISECONDS.sleep(20);
        }
        Check.fails(ConcurrentModificationException.class, () -> {
            late.unlock();
            return null;
        });
        next.unlock();
    }
}
