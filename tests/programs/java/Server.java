import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

import io.lettuce.core.ReadFrom;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisClientConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;

/** A server of LEASEHOLD_REDIS, and what the libraries reach it by. */
final class Server {
    /** An answer that takes longer is an error: longer than a node holds a command without a leader. */
    private static final Duration ANSWER_MAX = Duration.ofSeconds(8);

    final String address;
    final RedisConnectionFactory connections;
    final StringRedisTemplate keys;

    private Server(String address, RedisConnectionFactory connections) {
        this.address = address;
        this.connections = connections;
        keys = new StringRedisTemplate(connections);
    }

    /** The servers, or one that clients find by themselves, through Sentinel. */
    static List<Server> all() {
        String[] addresses = System.getenv("LEASEHOLD_REDIS").split(",");
        String master = System.getenv("LEASEHOLD_REDIS_MASTER");
        if (master != null) {
            var place = new RedisSentinelConfiguration(master, Set.of(addresses));
            return List.of(new Server(master, System.getenv("LEASEHOLD_JEDIS") == null ? lettuce(place) : jedis(place)));
        }
        return Arrays.stream(addresses).map(address -> {
            int colon = address.lastIndexOf(':');
            var place = new RedisStandaloneConfiguration(
                address.substring(0, colon), Integer.parseInt(address.substring(colon + 1)));
            String password = System.getenv("LEASEHOLD_REDIS_PASSWORD");
            if (password != null) {
                place.setPassword(password);
            }
            return new Server(address, lettuce(place));
        }).toList();
    }

    private static RedisConnectionFactory lettuce(RedisConfiguration place) {
        var client = LettuceClientConfiguration.builder().commandTimeout(ANSWER_MAX);
        if (place instanceof RedisSentinelConfiguration) {
            // Only a client that reads from the master by name hears from Sentinel that the master is another one.
            client.readFrom(ReadFrom.UPSTREAM);
        }
        var connections = new LettuceConnectionFactory(place, client.build());
        connections.afterPropertiesSet();
        connections.start();
        return connections;
    }

    private static RedisConnectionFactory jedis(RedisSentinelConfiguration place) {
        var client = JedisClientConfiguration.builder().readTimeout(ANSWER_MAX).usePooling().build();
        var connections = new JedisConnectionFactory(place, client);
        connections.afterPropertiesSet();
        connections.start();
        return connections;
    }

    /** The name of a lock that nobody has used. */
    static String fresh() {
        return "java-" + UUID.randomUUID().toString().substring(0, 12);
    }

    /** Milliseconds that a key has left; negative when there is none. */
    long left(String key) {
        return keys.getExpire(key, TimeUnit.MILLISECONDS);
    }

    void saw(String library, String behaviour) {
        System.out.printf("%s %s: %s%n", library, address, behaviour);
    }
}
