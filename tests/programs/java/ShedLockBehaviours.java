import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;

import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import org.springframework.core.NestedExceptionUtils;

/** ShedLock's RedisLockProvider, with and without safeUpdate. */
final class ShedLockBehaviours {
    private static final Duration NOT_LEAST = Duration.ZERO;

    private final Server server;

    ShedLockBehaviours(Server server) {
        this.server = server;
    }

    List<Callable<Void>> all() {
        return List.of(this::locksExtendsAndUnlocks, this::holdsAtLeastAsLongAsItWasTold, this::unlocksWithoutComparing);
    }

    private RedisLockProvider provider(boolean safe) {
        return new RedisLockProvider.Builder(server.connections).environment("tests").safeUpdate(safe).build();
    }

    private static Optional<SimpleLock> lock(RedisLockProvider provider, String name, int most, Duration least) {
        return provider.lock(new LockConfiguration(Instant.now(), name, Duration.ofSeconds(most), least));
    }

    private static String key(String name) {
        return "job-lock:tests:" + name;
    }

    private Void locksExtendsAndUnlocks() throws Exception {
        String name = Server.fresh();
        RedisLockProvider provider = provider(true);
        SimpleLock lock = lock(provider, name, 20, NOT_LEAST).orElseThrow();
        Check.that(lock(provider, name, 20, NOT_LEAST).isEmpty(), "a held lock is taken again");
        Native.holds(key(name), server.keys.opsForValue().get(key(name)));
        SimpleLock longer = lock.extend(Duration.ofSeconds(60), NOT_LEAST).orElseThrow();
        Check.within(50_000, server.left(key(name)), 60_000);
        longer.unlock();
        SimpleLock next = lock(provider, name, 20, NOT_LEAST).orElseThrow();
        next.unlock();
        Check.that(!server.keys.hasKey(key(name)), "an unlocked lock is held");
        server.saw("ShedLock with safeUpdate", "locked, extended, unlocked");
        return null;
    }

    private Void holdsAtLeastAsLongAsItWasTold() {
        String name = Server.fresh();
        lock(provider(true), name, 60, Duration.ofSeconds(20)).orElseThrow().unlock();
        Check.within(0, server.left(key(name)), 20_000);
        Check.that(lock(provider(true), name, 60, NOT_LEAST).isEmpty(), "it is free before its least time");
        server.saw("ShedLock with safeUpdate", "a short job keeps its lock for the least time");
        return null;
    }

    private Void unlocksWithoutComparing() {
        String name = Server.fresh();
        SimpleLock lock = lock(provider(false), name, 20, NOT_LEAST).orElseThrow();
        if (Native.BINARY == null) {
            lock.unlock();
            Check.that(!server.keys.hasKey(key(name)), "an unlocked lock is held");
        } else {
            LockException refused = Check.fails(LockException.class, () -> {
                lock.unlock();
                return null;
            });
            String cause = NestedExceptionUtils.getMostSpecificCause(refused).getMessage();
            Check.that(cause.contains("del-without-owner-check"), cause);
        }
        server.saw("ShedLock without safeUpdate", "unlocked, or refused with the setting's name");
        return null;
    }

    Void unlocksWithoutComparingWhereThePolicyAllowsIt() {
        String name = Server.fresh();
        SimpleLock lock = lock(provider(false), name, 20, NOT_LEAST).orElseThrow();
        lock.extend(Duration.ofSeconds(60), NOT_LEAST).orElseThrow().unlock();
        Check.that(!server.keys.hasKey(key(name)), "an unlocked lock is held");
        server.saw("ShedLock without safeUpdate", "locked, extended, unlocked");
        return null;
    }
}
