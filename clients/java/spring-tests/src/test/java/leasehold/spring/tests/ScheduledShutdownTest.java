package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import leasehold.client.RealNode;
import leasehold.spring.tests.ScheduledProgram.Ending;
import leasehold.spring.tests.ScheduledProgram.Phase;
import leasehold.spring.tests.ScheduledProgram.Provider;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Ends a Spring Boot application during a ShedLock task. */
@Timeout(120)
class ScheduledShutdownTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    @ParameterizedTest
    @CsvSource({
        "WAITING, SIGTERM, BEAN",
        "DESTROYING, SIGTERM, BEAN",
        "CLOSED, SIGTERM, BEAN",
        "WAITING, EXIT, BEAN",
        "DESTROYING, EXIT, BEAN",
        "CLOSED, EXIT, BEAN",
        "WAITING, SIGTERM, WRAPPED",
        "DESTROYING, EXIT, WRAPPED"
    })
    void lockIsReleasedOnlyIfTaskEndsWhileSpringWaits(Phase phase, Ending ending, Provider provider) throws Exception {
        boolean isKept = phase != Phase.WAITING;
        var namespace = UUID.randomUUID().toString();
        var builder = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-cp",
                System.getProperty("surefire.test.class.path", System.getProperty("java.class.path")),
                ScheduledProgram.class.getName(),
                phase.name(),
                ending.name(),
                provider.name(),
                "--spring.lifecycle.timeout-per-shutdown-phase=" + (isKept ? "100ms" : "10m"));
        builder.environment().keySet().removeIf(name -> name.startsWith("LEASEHOLD_"));
        builder.environment().put("LEASEHOLD_HTTP", NODE.address());
        builder.environment().put("LEASEHOLD_NAMESPACE", namespace);
        var program = builder.redirectErrorStream(true).start();
        // The test's timeout cannot interrupt the read of a pipe.
        CompletableFuture.delayedExecutor(100, TimeUnit.SECONDS).execute(program::destroyForcibly);
        try (var observer = NODE.builder().namespace(namespace).build()) {
            var output = program.inputReader();
            assertTrue(output.lines().anyMatch("works"::equals));
            if (ending == Ending.SIGTERM) {
                program.toHandle().destroy();
            }
            var log = output.lines().collect(Collectors.joining("\n"));
            assertEquals(ending == Ending.SIGTERM ? 143 : 0, program.waitFor(), log);
            assertEquals(isKept, observer.get("report").isHeld(), log);
            assertEquals(!isKept, log.contains("finished undisturbed"), log);
            var warning = ending == Ending.EXIT ? "renewing report until" : "not yet released at shutdown: report";
            assertEquals(isKept, log.contains(warning), log);
        } finally {
            program.destroyForcibly();
        }
    }
}
