package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A JVM that shuts down releases its locks, and not while somebody still works under them. */
@Timeout(60)
class ShutdownTest {
    private final FakeCluster cluster = new FakeCluster(1);
    private Process program;

    /** The grace period is longer than the test may take. */
    static final class Program {
        public static void main(String[] arguments) throws Exception {
            var locks = Locks.builder()
                    .nodes(arguments[0])
                    .shutdownGrace(Duration.ofMinutes(10))
                    .build();
            var lock = locks.acquire("orders");
            System.out.println("held");
            switch (arguments[1]) {
                case "ends" -> {}
                case "exits" -> System.exit(3);
                case "leads" -> {
                    lock.close();
                    try {
                        locks.run("orders", leadership -> {
                            System.out.println("leads");
                            Thread.sleep(Duration.ofMinutes(10).toMillis());
                        });
                    } catch (LockLostException lost) {
                        System.out.println(lost.getMessage());
                        locks.acquire("orders");
                    }
                }
                case "waits" -> {
                    lock.close();
                    System.out.println("acquired " + locks.acquire("stock"));
                }
                case "springs" -> {
                    lock.close();
                    var hook = new Thread(() -> locks.tryAcquire("orders").close(), "SpringContextShutdownHook");
                    Runtime.getRuntime().addShutdownHook(hook);
                    locks.acquire("invoices");
                }
                default -> {
                    System.in.read(); // Until the test lets it go on.
                    System.out.println("still held: " + lock.isHeld());
                    lock.close();
                }
            }
        }
    }

    private BufferedReader start(String how) throws Exception {
        program = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-cp",
                        System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                        Program.class.getName(),
                        cluster.addresses()[0],
                        how)
                .redirectErrorStream(true)
                .start();
        var output = new BufferedReader(new InputStreamReader(program.getInputStream(), StandardCharsets.UTF_8));
        assertEquals("held", output.readLine());
        return output;
    }

    @AfterEach
    void stop() {
        program.destroyForcibly();
        cluster.close();
    }

    @Test
    void aProgramThatEndsReleasesWhatItHasForgotten() throws Exception {
        start("ends");
        assertEquals(0, program.waitFor());
        assertEquals(0, cluster.holder("orders"));
    }

    @Test
    void aHolderThatExitsIsNotWaitedFor() throws Exception {
        start("exits");
        assertEquals(3, program.waitFor());
        assertEquals(0, cluster.holder("orders"));
    }

    @Test
    void interruptibleWorkIsInterrupted() throws Exception {
        var output = start("leads");
        assertEquals("leads", output.readLine());
        program.toHandle().destroy();
        assertEquals(143, program.waitFor());
        assertEquals(0, cluster.holder("orders"));
        var last = output.readLine(); // If the JVM has lasted that long.
        assertTrue(last == null || last.startsWith("lost the lock orders: it was released"), last);
    }

    @Test
    void aWaitEndsWithoutNoise() throws Exception {
        try (var locks = Locks.builder().nodes(cluster.addresses()).build();
                var held = locks.acquire("stock")) {
            var output = start("waits");
            cluster.until("it waits", () -> cluster.queue("stock") == 1);
            program.toHandle().destroy();
            assertEquals(143, program.waitFor());
            assertEquals(null, output.readLine());
            assertEquals(0, cluster.queue("stock"));
            held.check();
        }
    }

    @Test
    void theHookOfSpringCanStillUseLocks() throws Exception {
        start("springs");
        assertEquals(0, program.waitFor());
        var holds = cluster.asked.stream()
                .filter(request -> List.of("orders").equals(request.body().get("locks")))
                .map(request -> request.body().get("id"))
                .distinct();
        assertEquals(2, holds.count());
        assertEquals(0, cluster.holder("orders"));
        assertEquals(0, cluster.holder("invoices"));
    }

    @Test
    void aHolderThatIsStoppedMayFinishItsWork() throws Exception {
        var output = start("works");
        long renewals = cluster.asked("/v1/hold");
        program.toHandle().destroy(); // SIGTERM, while its input stays open
        cluster.until("it is renewed", () -> cluster.asked("/v1/hold") > renewals + 1);
        program.getOutputStream().close();
        assertEquals("still held: true", output.readLine());
        assertEquals(143, program.waitFor());
        assertEquals(0, cluster.holder("orders"));
    }
}
