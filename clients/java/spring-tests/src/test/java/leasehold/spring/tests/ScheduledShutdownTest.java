package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import leasehold.client.RealNode;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Sends SIGTERM to a Spring Boot application during a ShedLock task. */
@Timeout(120)
class ScheduledShutdownTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    @ParameterizedTest
    @CsvSource({"WAITING, 10m, false", "DESTROYING, 100ms, true", "CLOSED, 100ms, true"})
    void lockIsReleasedOnlyIfTaskEndsWhileSpringWaits(ScheduledProgram.Phase phase, String wait, boolean isKept)
            throws Exception {
        var namespace = UUID.randomUUID().toString();
        var builder = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-cp",
                System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                ScheduledProgram.class.getName(),
                phase.name(),
                "--spring.lifecycle.timeout-per-shutdown-phase=" + wait);
        builder.environment().keySet().removeIf(name -> name.startsWith("LEASEHOLD_"));
        builder.environment().put("LEASEHOLD_HTTP", NODE.address());
        builder.environment().put("LEASEHOLD_NAMESPACE", namespace);
        var program = builder.redirectErrorStream(true).start();
        // The test's timeout cannot interrupt the read of a pipe.
        CompletableFuture.delayedExecutor(100, TimeUnit.SECONDS).execute(program::destroyForcibly);
        try (var observer = NODE.builder().namespace(namespace).build()) {
            var output = program.inputReader();
            assertTrue(output.lines().anyMatch("works"::equals));
            program.toHandle().destroy();
            var log = output.lines().collect(Collectors.joining("\n"));
            assertEquals(143, program.waitFor(), log);
            assertEquals(isKept, observer.get("report").isHeld(), log);
        } finally {
            program.destroyForcibly();
        }
    }
}
