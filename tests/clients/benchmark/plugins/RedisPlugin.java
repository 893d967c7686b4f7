import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

final class RedisPlugin implements Load.Cycle {
    // Shared by all loads, because it is slow to start and to shut down.
    private static RedissonClient redisson;

    RedisPlugin(String address) {
        if (redisson == null) {
            var config = new Config();
            config.useSingleServer().setAddress("redis://" + address);
            redisson = Redisson.create(config);
        }
    }

    @Override
    public void run(String name) {
        var lock = redisson.getLock(name);
        lock.lock();
        lock.unlock();
    }
}
