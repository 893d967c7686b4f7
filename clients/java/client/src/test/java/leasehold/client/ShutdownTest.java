package leasehold.client;

import static leasehold.client.Conditions.awaitRenewals;
import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests that JVM shutdown signals the work to stop, and releases no lock itself. */
@Timeout(60)
class ShutdownTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final String namespace = UUID.randomUUID().toString();
    private final Locks observer = NODE.builder().namespace(namespace).build();
    private Process program;

    private BufferedReader start(String scenario) throws Exception {
        var builder = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-cp",
                System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                ShutdownProgram.class.getName(),
                scenario);
        builder.environment().keySet().removeIf(name -> name.startsWith("LEASEHOLD_"));
        builder.environment().put("LEASEHOLD_HTTP", " '" + NODE.address() + "' ");
        builder.environment().put("LEASEHOLD_NAMESPACE", namespace);
        program = builder.redirectErrorStream(true).start();
        var output = new BufferedReader(new InputStreamReader(program.getInputStream(), StandardCharsets.UTF_8));
        assertEquals("held", output.readLine());
        return output;
    }

    /** Returns the time from the grant until the lock expires, which grows with each renewal. */
    private long leaseMs() {
        var holder = observer.leader("orders").orElseThrow();
        return holder.heldFor().plus(holder.remaining()).toMillis();
    }

    @AfterEach
    void tearDown() {
        program.destroyForcibly();
        observer.close();
    }

    /** The client's threads must not keep the JVM running, although they still renew the lock. */
    @ParameterizedTest
    @ValueSource(strings = {"endless-return", "endless-throw", "endless-close", "endless-exit"})
    void unclosedLockIsLeftToExpireWithoutOtherThreads(String scenario) throws Exception {
        start(scenario);
        program.waitFor();
        assertNotEquals(0, holderToken(observer, "orders"));
    }

    @Test
    void shutdownInterruptsWorkUnderLock() throws Exception {
        var output = start("run");
        assertEquals("leads", output.readLine());
        program.toHandle().destroy();
        assertEquals(143, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
        var last = output.readLine(); // Null if the JVM halted before printing.
        assertTrue(last == null || last.startsWith("lost the lock orders: it was released"), last);
    }

    @Test
    void lockOfRunningCallbackIsLeftToExpire() throws Exception {
        try (var held = observer.acquire("stock")) {
            assertEquals("queued", start("endless-callback").readLine());
            waitUntil(() -> observer.get("stock").waiters() == 1);
            held.check();
        }
        assertEquals(0, program.waitFor());
        assertNotEquals(0, holderToken(observer, "stock"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"endless-daemon", "endless-daemon-and-close", "endless-hook"})
    void lockIsLeftToExpireUnderThreadThatNeverTouchesIt(String scenario) throws Exception {
        var output = start(scenario);
        var report = output.readLine();
        assertTrue(report.startsWith("leasehold: not yet released at shutdown: orders, which stays held"), report);
        program.getOutputStream().close();
        assertEquals(0, program.waitFor());
        assertNotEquals(0, holderToken(observer, "orders"));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "endless-run",
                "endless-try",
                "endless-run-interrupted-in-hook",
                "endless-try-interrupted-in-hook"
            })
    void interruptedBlockKeepsLockWhileItsJobRuns(String scenario) throws Exception {
        assertEquals("works", start(scenario).readLine());
        program.toHandle().destroy();
        assertEquals(143, program.waitFor());
        assertNotEquals(0, holderToken(observer, "orders"));
    }

    @Test
    void lockIsRenewedAfterCloseAndDuringExit() throws Exception {
        assertTrue(start("endless-hook-after-close").lines().anyMatch("closed"::equals));
        awaitRenewals(observer, "orders", ShutdownProgram.SHORT_TTL);
    }

    @Test
    void lockOfEndedMainIsLeftToExpireUnderRunningExecutor() throws Exception {
        var output = start("endless-executor");
        assertEquals("works", output.readLine());
        program.toHandle().destroy();
        assertEquals(143, program.waitFor());
        assertNotEquals(0, holderToken(observer, "orders"));
        assertTrue(output.readLine().contains("orders, which stays held until it is closed or its lease expires"));
    }

    @Test
    void reportAtShutdownAllowsForReleaseByAnotherHook() throws Exception {
        var output = start("endless-until-hook");
        assertEquals("works", output.readLine());
        program.toHandle().destroy();
        var report = output.readLine();
        assertTrue(report.startsWith("leasehold: not yet released at shutdown: orders"), report);
        program.getOutputStream().close();
        assertEquals(143, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
    }

    @Test
    void shutdownCancelsWaitSilently() throws Exception {
        try (var held = observer.acquire("stock")) {
            var output = start("wait");
            waitUntil(() -> observer.get("stock").waiters() == 1);
            program.toHandle().destroy();
            assertEquals(143, program.waitFor());
            assertEquals(null, output.readLine());
            assertEquals(0, observer.get("stock").waiters());
            held.check();
        }
    }

    @Test
    void holderCanFinishWorkAfterSigterm() throws Exception {
        var output = start("work");
        long leaseMs = leaseMs();
        program.toHandle().destroy(); // Sends SIGTERM and leaves stdin open.
        waitUntil(() -> leaseMs() > leaseMs + 500);
        program.getOutputStream().close();
        assertEquals("still held: true", output.readLine());
        assertEquals(143, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
    }
}
