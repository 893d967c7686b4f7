import java.util.Arrays;
import java.util.List;

import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** One server of LEASEHOLD_REDIS, or all of them as the Sentinels of LEASEHOLD_REDIS_MASTER. */
record Server(List<String> addresses) {
    private static final String MASTER = System.getenv("LEASEHOLD_REDIS_MASTER");

    static List<Server> all() {
        List<String> addresses = Arrays.stream(System.getenv("LEASEHOLD_REDIS").split(",")).map("redis://"::concat).toList();
        return MASTER != null ? List.of(new Server(addresses)) : addresses.stream().map(List::of).map(Server::new).toList();
    }

    /** Adds only the addresses and the password to {@code config}, so that the tests cover Redisson's defaults. */
    RedissonClient connect(Config config) {
        config.setPassword(System.getenv("LEASEHOLD_REDIS_PASSWORD"));
        if (MASTER == null) {
            config.useSingleServer().setAddress(addresses.get(0));
        } else {
            config.useSentinelServers().setMasterName(MASTER).addSentinelAddress(addresses.toArray(String[]::new));
        }
        return Redisson.create(config);
    }

    /** The hash field that Redisson uses for the current thread. */
    static String owner(RedissonClient client) {
        return client.getId() + ":" + Thread.currentThread().threadId();
    }
}
