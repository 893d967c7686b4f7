import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.atomic.LongAdder;
import leasehold.client.Locks;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** The Java driver of tests/clients/speed. __init__.py describes its commands. Each caller is a thread. */
final class Driver {
    private interface Cycle {
        void run(String name) throws InterruptedException;
    }

    private final LongAdder cycles = new LongAdder();
    private final List<Thread> callers = new ArrayList<>();
    private volatile boolean isStopping;
    private Locks locks;
    // Shared by all rounds, because it is slow to start and to shut down.
    private RedissonClient redisson;

    public static void main(String[] arguments) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var driver = new Driver();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var words = input.nextLine().split(" ");
            if (words[0].equals("start")) {
                driver.start(driver.connect(words[1], words[2]), Integer.parseInt(words[3]), words[6]);
            } else if (words[0].equals("stop")) {
                driver.stop();
            }
            long cycles = driver.cycles.sum();
            long now = System.nanoTime();
            System.out.println(cycles + " " + now);
        }
        System.exit(0); // Redisson's threads would keep the JVM running
    }

    private Cycle connect(String library, String addresses) {
        if (library.equals("leasehold")) {
            locks = Locks.builder().nodes(addresses.split(",")).build();
            return name -> locks.acquire(name).close();
        }
        if (redisson == null) {
            var config = new Config();
            config.useSingleServer().setAddress("redis://" + addresses);
            redisson = Redisson.create(config);
        }
        return name -> {
            var lock = redisson.getLock(name);
            lock.lock();
            lock.unlock();
        };
    }

    private void start(Cycle cycle, int count, String prefix) {
        cycles.reset();
        isStopping = false;
        for (int caller = 0; caller < count; caller++) {
            var callerPrefix = prefix + caller + "-";
            callers.add(new Thread(() -> repeat(cycle, callerPrefix)));
        }
        callers.forEach(Thread::start);
    }

    private void repeat(Cycle cycle, String prefix) {
        try {
            for (long number = 0; !isStopping; number++) {
                cycle.run(prefix + number);
                cycles.increment();
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private void stop() throws InterruptedException {
        isStopping = true;
        for (var caller : callers) {
            caller.join();
        }
        callers.clear();
        if (locks != null) {
            locks.close();
            locks = null;
        }
    }
}
