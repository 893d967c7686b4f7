package leasehold.spring.tests;

import static leasehold.client.Conditions.holderToken;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import leasehold.client.LockLostException;
import leasehold.client.Locks;
import leasehold.client.RealNode;
import leasehold.shedlock.LeaseholdLockProvider;
import leasehold.spring.integration.LeaseholdLockRegistry;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

/** Gets fencing tokens in a Spring context, from a real node. */
@Timeout(60)
class TokenTest {
    @RegisterExtension
    static final RealNode NODE = new RealNode();

    /** Has no {@code @Configuration}, so that the component scan of {@link ScheduledTest} skips it. */
    @EnableSchedulerLock(defaultLockAtMostFor = "PT1H")
    static class Application {
        @Bean
        Locks locks() {
            return NODE.builder().build();
        }

        @Bean
        LockProvider lockProvider(Locks locks) {
            return new LeaseholdLockProvider(locks);
        }

        @Bean
        LeaseholdLockRegistry lockRegistry(Locks locks) {
            return new LeaseholdLockRegistry(locks, "app/");
        }

        @Bean
        LockRegistryLeaderInitiator initiator(LeaseholdLockRegistry registry) {
            var initiator = new LockRegistryLeaderInitiator(registry, new DefaultCandidate("me", "leader"));
            initiator.setAutoStartup(false);
            return initiator;
        }
    }

    static class Tasks {
        @SchedulerLock(name = "report")
        public void report(Runnable work) {
            work.run();
        }

        @SchedulerLock(name = "cleanup")
        public void cleanup(Runnable work) {
            work.run();
        }
    }

    static class Leader {
        final BlockingQueue<Long> tokens = new LinkedBlockingQueue<>();
        private final LeaseholdLockRegistry registry;

        Leader(LeaseholdLockRegistry registry) {
            this.registry = registry;
        }

        @EventListener
        void onGranted(OnGrantedEvent event) {
            tokens.add(registry.token(event.getRole()));
        }
    }

    private final AnnotationConfigApplicationContext context =
            new AnnotationConfigApplicationContext(Application.class, Tasks.class, Leader.class);
    private final Locks locks = context.getBean(Locks.class);
    private final Tasks tasks = context.getBean(Tasks.class);

    @AfterEach
    void tearDown() {
        context.close();
    }

    private void assertHasToken(String name) {
        assertEquals(holderToken(locks, name), LeaseholdLockProvider.token(name));
    }

    private static void assertHasNoToken(String name) {
        var error = assertThrows(IllegalStateException.class, () -> LeaseholdLockProvider.token(name));
        assertTrue(error.getMessage().contains("does not hold the lock \"" + name + "\""), error::getMessage);
    }

    @Test
    void taskGetsTokenOfEachLockThatItRunsUnder() {
        assertHasNoToken("report");
        var finished = new CompletableFuture<Void>();
        tasks.report(() -> {
            // ShedLock re-enters "report" without calling the provider.
            tasks.cleanup(() -> tasks.report(() -> {
                assertHasToken("report");
                assertHasToken("cleanup");
                finished.complete(null);
            }));
            assertHasNoToken("cleanup");
            LockExtender.extendActiveLock(Duration.ofHours(2), Duration.ZERO);
            assertHasToken("report");
            CompletableFuture.runAsync(() -> assertHasNoToken("report")).join();
        });
        assertTrue(finished.isDone());
        assertHasNoToken("report");
    }

    @Test
    void taskKeepsItsTokenWhileItsSuccessorRuns() throws Exception {
        var before = new CompletableFuture<Long>();
        var resume = new CompletableFuture<Void>();
        var after = new CompletableFuture<Long>();
        var stale = CompletableFuture.runAsync(
                () -> tasks.report(() -> {
                    before.complete(LeaseholdLockProvider.token("report"));
                    resume.join(); // Ignores the interrupt, as a blocked JDBC call does.
                    after.complete(LeaseholdLockProvider.token("report"));
                }),
                task -> new Thread(task).start());
        NODE.forceRelease("report", before.get(), "test");
        tasks.report(() -> {
            assertHasToken("report");
            assertTrue(LeaseholdLockProvider.token("report") > before.join());
            resume.complete(null);
            assertEquals(before.join(), after.join());
        });
        assertInstanceOf(
                LockLostException.class,
                assertThrows(ExecutionException.class, stale::get).getCause());
    }

    @Test
    void leaderGetsTokenOfEachTerm() throws Exception {
        var tokens = context.getBean(Leader.class).tokens;
        context.getBean(LockRegistryLeaderInitiator.class).start();
        long first = tokens.take();
        assertEquals(holderToken(locks, "app/leader"), first);
        NODE.forceRelease("app/leader", first, "test");
        long second = tokens.take();
        assertTrue(second > first);
        assertEquals(holderToken(locks, "app/leader"), second);
    }
}
