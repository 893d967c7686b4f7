import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.URLDecoder;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.locks.Lock;
import leasehold.client.FakeLocks;
import leasehold.client.LockReport;
import leasehold.client.Locks;

/** The Java driver of the client suite. ../../README.md has the protocol. */
final class Driver {
    private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
    private static final FakeLocks FAKE = System.getenv("DRIVER_FAKE") == null ? null : new FakeLocks();

    /** Its {@link Locks} is created at the first use. */
    static final class Client {
        private final String name;
        private final String hook;
        /** The thread of each {@code task}, because reentrant locks belong to threads. */
        final Map<String, Executor> tasks = new HashMap<>();
        /** The lock of each {@code object}. */
        final Map<String, Lock> objects = new HashMap<>();

        private String nodes;
        private Locks locks;

        Client(String name, String hook) {
            this.name = name;
            this.hook = hook;
        }

        Locks locks() {
            if (locks == null) {
                var builder = (FAKE == null ? Locks.builder() : FAKE.builder()).owner(name);
                builder = nodes == null ? builder : builder.nodes(nodes);
                locks = (hook.equals("none") ? builder : builder.onLock(this::onLock)).build();
            }
            return locks;
        }

        private void onLock(LockReport outcome) {
            switch (hook) {
                case "log" -> report(name + "-reports", lowerCase(outcome.outcome()), outcome.name());
                case "block" -> new CompletableFuture<Void>().join();
                default -> throw new IllegalStateException("a broken hook");
            }
        }
    }

    private final Map<String, Handle> handles = new HashMap<>();
    private Client client = new Client("driver", "none");
    private final Map<String, Client> clients = new HashMap<>(Map.of("driver", client));

    public static void main(String[] arguments) throws IOException {
        var driver = new Driver();
        var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        report("driver", "ready", "");
        for (var line = lines.readLine(); line != null; line = lines.readLine()) {
            driver.execute(line, line.split(" "));
        }
    }

    private void execute(String line, String[] words) {
        switch (words[0]) {
            case "client" -> client = clients.computeIfAbsent(words[1], name -> new Client(name, words[2]));
            case "nodes" -> {
                client.nodes = line.split(" ", 2)[1];
                client.locks = null;
            }
            case "close" -> {
                var closing = new Handle(client.name);
                var locks = client.locks();
                closing.spawn(() -> {
                    locks.close();
                    closing.report("closed", "");
                });
            }
            case "orderly" -> {
                OrderlyShutdown.enable();
                report("orderly", "done", "");
            }
            case "exit" -> System.exit(0);
            case "lose" -> {
                var name = decode(words[2]);
                if (FAKE.locks().get(name).isHeld()) {
                    FAKE.lose(name);
                } else {
                    FAKE.makeFree(name);
                }
                report(words[1], "done", "");
            }
            default -> {
                var handle = handles.computeIfAbsent(words[1], Handle::new);
                handle.reportErrors(() -> handle.execute(client, words));
            }
        }
    }

    static String decode(String word) {
        return URLDecoder.decode(word, UTF_8);
    }

    static String lowerCase(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    static void report(String handle, String event, Object text) {
        OUT.println((handle + " " + event + " " + text).replace('\n', ' '));
    }
}
