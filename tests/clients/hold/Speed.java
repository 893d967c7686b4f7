import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;
import leasehold.client.Locks;
import org.redisson.Redisson;
import org.redisson.config.Config;

/**
 * The Java driver of tests/clients/speed. The arguments are the nodes and the address of Redis. For each input line
 * "LIBRARY CALLERS SECONDS" it prints "CYCLES ELAPSED_NS P50_NS". One JVM runs all rounds, so its code stays compiled.
 */
class Speed {
    public static void main(String[] arguments) {
        try {
            serve(arguments[0], arguments[1]);
            System.exit(0);
        } catch (Exception problem) {
            problem.printStackTrace();
            System.exit(1); // the threads of Redisson would keep the JVM running
        }
    }

    static void serve(String nodes, String redisAddress) throws Exception {
        var config = new Config();
        config.useSingleServer().setAddress("redis://" + redisAddress);
        var redisson = Redisson.create(config);
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            var library = input.next();
            int callers = input.nextInt();
            var duration = Duration.ofSeconds(input.nextInt());
            if (library.equals("Redisson")) {
                measure(callers, duration, name -> {
                    var lock = redisson.getLock(name);
                    lock.lock();
                    lock.unlock();
                });
            } else {
                try (var locks = Locks.builder().nodes(nodes.split(",")).build()) {
                    measure(callers, duration, name -> {
                        try {
                            locks.acquire(name).close();
                        } catch (InterruptedException problem) {
                            throw new IllegalStateException(problem);
                        }
                    });
                }
            }
        }
    }

    static void measure(int callers, Duration duration, Consumer<String> cycle) throws Exception {
        repeat(callers, Duration.ofMillis(200), cycle); // opens the connections
        long began = System.nanoTime();
        var times = repeat(callers, duration, cycle);
        long elapsed = System.nanoTime() - began;
        times.sort(null);
        System.out.println(times.size() + " " + elapsed + " " + times.get(times.size() / 2));
    }

    static List<Long> repeat(int callers, Duration duration, Consumer<String> cycle) throws Exception {
        long end = System.nanoTime() + duration.toNanos();
        var tasks = new ArrayList<FutureTask<List<Long>>>();
        for (int caller = 0; caller < callers; caller++) {
            var name = "java-" + caller;
            var task = new FutureTask<List<Long>>(() -> {
                var times = new ArrayList<Long>();
                for (long began = System.nanoTime(); times.isEmpty() || began - end < 0; began = System.nanoTime()) {
                    cycle.accept(name);
                    times.add(System.nanoTime() - began);
                }
                return times;
            });
            tasks.add(task);
            new Thread(task).start();
        }
        var times = new ArrayList<Long>();
        for (var task : tasks) {
            times.addAll(task.get());
        }
        return times;
    }
}
