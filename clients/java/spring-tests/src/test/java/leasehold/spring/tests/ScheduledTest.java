package leasehold.spring.tests;

import static leasehold.client.Conditions.holderToken;
import static leasehold.client.Conditions.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import leasehold.client.FakeLocks;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.parallel.Isolated;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** Runs two instances of a small application whose scheduled task must not run concurrently. */
@Timeout(60)
@Isolated("Spring Boot reconfigures logging, which other tests capture")
class ScheduledTest {
    private static final FakeLocks FAKE = new FakeLocks();
    private static final List<String> EVENTS = new CopyOnWriteArrayList<>();
    private static final List<Long> TOKENS = new CopyOnWriteArrayList<>();

    @SpringBootApplication
    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "PT4S")
    static class Application {
        @Bean
        Locks locks() {
            return FAKE.builder().build();
        }

        @Bean
        LockProvider lockProvider(Locks locks) {
            return new LeaseholdLockProvider(locks);
        }

        @Scheduled(fixedDelay = 10)
        @SchedulerLock(name = "report")
        void report() throws InterruptedException {
            LockAssert.assertLocked();
            TOKENS.add(LeaseholdLockProvider.token("report"));
            EVENTS.add("begins");
            try {
                // Outlast lockAtMostFor. The force-release interrupts this sleep.
                Thread.sleep(30_000);
            } catch (InterruptedException lost) {
                EVENTS.add("interrupted");
            }
        }
    }

    private final ConfigurableApplicationContext first = SpringApplication.run(Application.class);
    private final ConfigurableApplicationContext second = SpringApplication.run(Application.class);

    @AfterEach
    void tearDown() {
        first.close();
        second.close();
    }

    @Test
    void taskExceedingLockAtMostForDoesNotRunTwice() throws Exception {
        waitUntil(() -> !EVENTS.isEmpty());
        long token = holderToken(FAKE.locks(), "report");
        long end = System.nanoTime() + Duration.ofSeconds(5).toNanos();
        waitUntil(() -> System.nanoTime() > end);
        assertEquals(List.of("begins"), EVENTS);
        assertEquals(token, holderToken(FAKE.locks(), "report"));

        FAKE.lose("report");
        // These two events can occur in either order, depending on which instance is notified first.
        waitUntil(() -> EVENTS.contains("interrupted"));
        waitUntil(() -> Collections.frequency(EVENTS, "begins") == 2);
        assertNotEquals(token, holderToken(FAKE.locks(), "report"));
        assertEquals(List.of(token, holderToken(FAKE.locks(), "report")), TOKENS);
    }
}
