import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;

import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.integration.redis.util.RedisLockRegistry;

/**
 * Spring Integration's RedisLockRegistry and ShedLock, unchanged, over Lettuce, on every node. LEASEHOLD_REDIS names the servers.
 *
 * <pre>
 * behaviours   checks the documented behavior; prints each passed check, and exits at the first failure
 * policies     what works only where the policies of the Redis port allow it
 * rejected     calls that a node rejects; a line for each that threw the error
 * contend      workers on different nodes contend for few locks until standard input ends
 * cycle        acquires and releases locks until standard input ends, and prints each result
 * </pre>
 */
final class Main {
    public static void main(String[] arguments) {
        // The libraries keep threads: only an exit ends them.
        try {
            run(arguments);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static void run(String[] arguments) throws Exception {
        switch (arguments.length == 1 ? arguments[0] : "") {
            case "behaviours" -> behaviours();
            case "policies" -> policies();
            case "rejected" -> rejected(Server.all().get(0));
            case "contend" -> new Contend(Server.all()).run();
            case "cycle" -> cycle(Server.all().get(0));
            default -> throw new IllegalArgumentException("usage: Main behaviours|policies|rejected|contend|cycle");
        }
    }

    private static void rejected(Server server) {
        Duration tooLong = Duration.ofDays(2);
        Check.rejected("Spring", new RedisLockRegistry(server.connections, "spring", tooLong).obtain("a")::tryLock);
        var configuration = new LockConfiguration(Instant.now(), "a", tooLong, Duration.ZERO);
        Check.rejected("ShedLock", () -> new RedisLockProvider(server.connections).lock(configuration));
    }

    private static void cycle(Server server) throws Exception {
        var release = RedisScript.of(
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0", Boolean.class);
        Cycles.run(name -> {
            Check.that(server.keys.opsForValue().setIfAbsent(name, "me", Duration.ofSeconds(30)), "denied");
            Check.that(server.keys.execute(release, List.of(name), "me"), "not held");
        });
    }

    /** All at once: most of them wait for a lease to pass. */
    private static void behaviours() throws Exception {
        List<Callable<Void>> all = new ArrayList<>();
        for (Server server : Server.all()) {
            all.addAll(new SpringBehaviours(server).all());
            all.addAll(new ShedLockBehaviours(server).all());
        }
        Check.concurrently(all);
    }

    private static void policies() throws Exception {
        List<Callable<Void>> all = new ArrayList<>();
        for (Server server : Server.all()) {
            all.add(new ShedLockBehaviours(server)::unlocksWithoutComparingWhereThePolicyAllowsIt);
        }
        Check.concurrently(all);
    }
}
