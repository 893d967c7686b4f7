package leasehold.spring.tests;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.time.Instant;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import leasehold.client.FakeLocks;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.slf4j.Logger;

/** Tests the ShedLock provider on a class path without Spring. */
@Timeout(60)
class WithoutSpringTest {
    /** Locks once, and inspects the provider as a container of another framework would. */
    public static final class Program implements BooleanSupplier {
        public Program() {}

        @Override
        public boolean getAsBoolean() {
            for (var method : LeaseholdLockProvider.class.getDeclaredMethods()) {
                method.getAnnotations();
            }
            try (var fake = new FakeLocks()) {
                var configuration = new LockConfiguration(Instant.now(), "a", Duration.ofHours(1), Duration.ZERO);
                new LeaseholdLockProvider(fake.locks())
                        .lock(configuration)
                        .orElseThrow()
                        .unlock();
                return fake.locks().get("a").isFree();
            }
        }
    }

    @Test
    void providerWorksWithoutSpring() throws Exception {
        var classPath = Stream.of(
                        Program.class, Locks.class, LeaseholdLockProvider.class, LockConfiguration.class, Logger.class)
                .map(type -> type.getProtectionDomain().getCodeSource().getLocation())
                .toArray(URL[]::new);
        try (var loader = new URLClassLoader(classPath, ClassLoader.getPlatformClassLoader())) {
            var program =
                    loader.loadClass(Program.class.getName()).getConstructor().newInstance();
            assertTrue(((BooleanSupplier) program).getAsBoolean());
        }
    }
}
