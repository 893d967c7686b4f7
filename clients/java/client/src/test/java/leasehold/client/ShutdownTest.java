package leasehold.client;

import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import application.Work;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests that JVM shutdown releases locks, but not while they are still in use. */
@Timeout(60)
class ShutdownTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    private final String namespace = UUID.randomUUID().toString();
    private final Locks observer = NODE.builder().namespace(namespace).build();
    private Process program;

    /** The child process. Its grace period exceeds the test timeout, so a test fails if shutdown waits it out. */
    static final class Program {
        public static void main(String[] arguments) throws Exception {
            var grace = arguments[0].startsWith("endless") ? Duration.ofMillis(100) : Duration.ofMinutes(10);
            var locks = Locks.builder().shutdownGrace(grace).build();
            var lock = locks.acquire("orders");
            System.out.println("held");
            switch (arguments[0]) {
                case "return" -> {}
                case "idle-threads" -> {
                    lock.loss()
                            .completeOnTimeout(null, 1, TimeUnit.MILLISECONDS)
                            .join();
                }
                case "ended-callback" -> {
                    var async = locks.exclusive("stock").acquireAsync();
                    async.thenAccept(HeldLock::token).join();
                }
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
                    var hook = new Thread(
                            () -> System.out.println(locks.tryAcquire("orders")), "SpringContextShutdownHook");
                    Runtime.getRuntime().addShutdownHook(hook);
                    locks.acquire("invoices");
                }
                case "interruptible" -> {
                    try (var held = lock.interruptOnLoss()) {
                        held.check();
                        System.out.println("works");
                        Thread.sleep(Duration.ofMinutes(10).toMillis());
                    }
                }
                case "endless-callback" -> {
                    lock.close();
                    var isWorking = new CountDownLatch(1);
                    locks.exclusive("stock").acquireAsync().thenAccept(held -> Work.runForever(isWorking));
                    System.out.println("queued");
                    isWorking.await();
                }
                case "endless-thread" -> {
                    Runtime.getRuntime().addShutdownHook(new Thread(locks::close));
                    var isWorking = new CountDownLatch(1);
                    var worker = new Thread(() -> {
                        lock.check();
                        Work.runForever(isWorking);
                    });
                    worker.setDaemon(true);
                    worker.start();
                    isWorking.await();
                }
                case "draining-executor", "endless-executor" -> startExecutor();
                case "endless-until-hook" -> {
                    var reader = Locks.fromEnvironment();
                    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                        new Scanner(System.in).hasNext(); // Block until the test closes stdin.
                        lock.releaseInBackground();
                        awaitRelease(reader);
                    }));
                    System.out.println("works");
                    new CountDownLatch(1).await();
                }
                case "waiting-hook" -> {
                    // The hook ends only after the release, so it must not count as a user of the lock.
                    var reader = Locks.fromEnvironment();
                    Runtime.getRuntime().addShutdownHook(new Thread(() -> awaitRelease(reader)));
                }
                default -> {
                    System.in.read(); // Block until the test closes stdin.
                    System.out.println("still held: " + lock.isHeld());
                    lock.close();
                }
            }
        }

        private static void awaitRelease(Locks reader) {
            while (reader.get("orders").isHeld()) {
                Thread.yield();
            }
        }

        /** Starts a job that never touches the lock, and runs from the end of main until the test closes stdin. */
        private static void startExecutor() {
            var main = Thread.currentThread();
            var jobs = Executors.newSingleThreadExecutor();
            jobs.submit(() -> {
                main.join();
                System.out.println("works");
                return System.in.read();
            });
            jobs.shutdown();
        }
    }

    private BufferedReader start(String scenario) throws Exception {
        var builder = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-cp",
                System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                Program.class.getName(),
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

    @ParameterizedTest
    @ValueSource(strings = {"return", "idle-threads", "ended-callback"})
    void unclosedLockIsReleasedWhenMainReturns(String scenario) throws Exception {
        start(scenario);
        assertEquals(0, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
        assertEquals(0, holderToken(observer, "stock"));
    }

    @Test
    void shutdownDoesNotWaitForHolderInSystemExit() throws Exception {
        start("exit");
        assertEquals(3, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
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
    void shutdownInterruptsHolderThatRequestedIt() throws Exception {
        assertEquals("works", start("interruptible").readLine());
        program.toHandle().destroy();
        program.waitFor();
        assertEquals(0, holderToken(observer, "orders"));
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

    @Test
    void closeInShutdownHookKeepsLockThatAnotherThreadHasUsed() throws Exception {
        start("endless-thread");
        assertEquals(0, program.waitFor());
        assertNotEquals(0, holderToken(observer, "orders"));
    }

    @Test
    void lockOfEndedMainIsReleasedAfterExecutorHasDrained() throws Exception {
        assertEquals("works", start("draining-executor").readLine());
        long leaseMs = leaseMs();
        program.toHandle().destroy();
        waitUntil(() -> leaseMs() > leaseMs + 500);
        program.getOutputStream().close();
        program.waitFor();
        assertEquals(0, holderToken(observer, "orders"));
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
    void hookDoesNotKeepLockWhenMainReturns() throws Exception {
        start("waiting-hook");
        assertEquals(0, program.waitFor());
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
    void springShutdownHookCanStillAcquireLocks() throws Exception {
        assertEquals("acquired orders", start("spring").readLine());
        assertEquals(0, program.waitFor());
        assertEquals(0, holderToken(observer, "orders"));
        assertEquals(0, holderToken(observer, "invoices"));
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
