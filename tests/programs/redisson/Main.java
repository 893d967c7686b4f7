import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

import org.redisson.config.Config;

/**
 * Runs unchanged Redisson against the servers in LEASEHOLD_REDIS.
 *
 * <pre>
 * behaviours   checks the documented behaviours, and prints a line for each
 * rejected     makes a call that a node rejects, and prints a line if it threw the error
 * contend      contends for a few locks until standard input ends
 * cycle        acquires and releases locks until standard input ends, and prints each result
 * move         holds and contends for locks until standard input ends, while they move between servers
 * </pre>
 */
final class Main {
    public static void main(String[] arguments) throws Exception {
        // Redisson's threads would keep the JVM alive after a failure.
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        switch (arguments.length == 1 ? arguments[0] : "") {
            case "behaviours" -> behaviours();
            case "rejected" -> {
                var lock = Server.all().get(0).connect(new Config()).getLock("a");
                Check.rejected("Redisson", () -> lock.tryLock(0, 2, TimeUnit.DAYS));
            }
            case "contend" -> new Contend(Server.all().get(0)).run();
            case "cycle" -> cycle(Server.all().get(0));
            case "move" -> new Move(Server.all().get(0)).run();
            default -> throw new IllegalArgumentException("usage: Main behaviours|rejected|contend|cycle|move");
        }
        System.exit(0);
    }

    /** Half of the cycles contend for one lock, so that some threads wait for its release message. */
    private static void cycle(Server server) throws Exception {
        var client = server.connect(new Config());
        Cycles.run(name -> {
            var lock = client.getLock(name.hashCode() % 2 == 0 ? name : "contended");
            lock.lock();
            lock.unlock();
        });
    }

    private static void behaviours() throws Exception {
        List<Server> servers = Server.all();
        List<Callable<Void>> all = new ArrayList<>();
        for (int index = 0; index < servers.size(); index++) {
            all.addAll(new Behaviours(servers.get(index), servers.get((index + 1) % servers.size())).all());
        }
        Check.concurrently(all);
    }
}
