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

/** Tests that JVM shutdown releases locks, but not while they are still in use. */
@Timeout(60)
class ShutdownTest {
    private final FakeCluster cluster = new FakeCluster(1);
    private Process program;

    /** The child process. Its grace period exceeds the test timeout, so a test fails if shutdown waits it out. */
    static final class Program {
        public static void main(String[] arguments) throws Exception {
            var locks = Locks.builder()
                    .nodes(arguments[0])
                    .shutdownGrace(Duration.ofMinutes(10))
                    .build();
            var lock = locks.acquire("orders");
            System.out.println("held");
            switch (arguments[1]) {
                case "return" -> {}
                case "exit" -> System.exit(3);
                case "run" -> {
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
                case "wait" -> {
                    lock.close();
                    System.out.println("acquired " + locks.acquire("stock"));
                }
                case "spring" -> {
                    lock.close();
                    var hook = new Thread(() -> locks.tryAcquire("orders").close(), "SpringContextShutdownHook");
                    Runtime.getRuntime().addShutdownHook(hook);
                    locks.acquire("invoices");
                }
                default -> {
                    System.in.read(); // Block until the test closes stdin.
                    System.out.println("still held: " + lock.isHeld());
                    lock.close();
                }
            }
        }
    }

    private BufferedReader start(String scenario) throws Exception {
        program = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-cp",
                        System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                        Program.class.getName(),
                        cluster.addresses()[0],
                        scenario)
                .redirectErrorStream(true)
                .start();
        var output = new BufferedReader(new InputStreamReader(program.getInputStream(), StandardCharsets.UTF_8));
        assertEquals("held", output.readLine());
        return output;
    }

    @AfterEach
    void tearDown() {
        program.destroyForcibly();
        cluster.close();
    }

    @Test
    void unclosedLockIsReleasedWhenMainReturns() throws Exception {
        start("return");
        assertEquals(0, program.waitFor());
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void shutdownDoesNotWaitForHolderInSystemExit() throws Exception {
        start("exit");
        assertEquals(3, program.waitFor());
        assertEquals(0, cluster.holderToken("orders"));
    }

    @Test
    void shutdownInterruptsWorkUnderLock() throws Exception {
        var output = start("run");
        assertEquals("leads", output.readLine());
        program.toHandle().destroy();
        assertEquals(143, program.waitFor());
        assertEquals(0, cluster.holderToken("orders"));
        var last = output.readLine(); // Null if the JVM halted before printing.
        assertTrue(last == null || last.startsWith("lost the lock orders: it was released"), last);
    }

    @Test
    void shutdownCancelsWaitSilently() throws Exception {
        try (var locks = Locks.builder().nodes(cluster.addresses()).build();
                var held = locks.acquire("stock")) {
            var output = start("wait");
            cluster.waitUntil("the child is queued", () -> cluster.queueLength("stock") == 1);
            program.toHandle().destroy();
            assertEquals(143, program.waitFor());
            assertEquals(null, output.readLine());
            assertEquals(0, cluster.queueLength("stock"));
            held.check();
        }
    }

    @Test
    void springShutdownHookCanStillAcquireLocks() throws Exception {
        start("spring");
        assertEquals(0, program.waitFor());
        var holds = cluster.requests.stream()
                .filter(request -> List.of("orders").equals(request.body().get("locks")))
                .map(request -> request.body().get("id"))
                .distinct();
        assertEquals(2, holds.count());
        assertEquals(0, cluster.holderToken("orders"));
        assertEquals(0, cluster.holderToken("invoices"));
    }

    @Test
    void holderCanFinishWorkAfterSigterm() throws Exception {
        var output = start("work");
        long renewals = cluster.requestCount("/v1/hold");
        program.toHandle().destroy(); // Sends SIGTERM and leaves stdin open.
        cluster.waitUntil("the lock is renewed", () -> cluster.requestCount("/v1/hold") > renewals + 1);
        program.getOutputStream().close();
        assertEquals("still held: true", output.readLine());
        assertEquals(143, program.waitFor());
        assertEquals(0, cluster.holderToken("orders"));
    }
}
