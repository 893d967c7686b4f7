package leasehold.spring.tests;

import static leasehold.client.Conditions.awaitRenewals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import leasehold.client.FakeLocks;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import leasehold.spring.integration.LeaseholdLockRegistry;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockingTaskExecutor.Task;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.support.DefaultLifecycleProcessor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** Closes plain Spring contexts during a task, in a JVM that goes on. The client is no bean, so it stays open. */
@Timeout(60)
class ContextCloseTest {
    private static final Duration TTL = Duration.ofSeconds(3);

    private final FakeLocks fake = new FakeLocks();
    private final Locks locks = fake.builder().ttl(TTL).build();
    private final LeaseholdLockProvider provider = new LeaseholdLockProvider(locks);
    private final LeaseholdLockRegistry registry = new LeaseholdLockRegistry(locks);
    private final AnnotationConfigApplicationContext context = newContext(null);
    private final CountDownLatch started = new CountDownLatch(1);
    private final CountDownLatch jobEnded = new CountDownLatch(1);

    @BeforeEach
    void setUp() {
        addScheduler(context);
    }

    @AfterEach
    void tearDown() {
        context.close();
        fake.makeFree("report");
        locks.close();
        fake.close();
    }

    private static AnnotationConfigApplicationContext newContext(ApplicationContext parent) {
        var created = new AnnotationConfigApplicationContext();
        created.setParent(parent);
        created.registerBean("lifecycleProcessor", DefaultLifecycleProcessor.class, () -> {
            var processor = new DefaultLifecycleProcessor();
            processor.setTimeoutPerShutdownPhase(100);
            return processor;
        });
        return created;
    }

    private static void addScheduler(AnnotationConfigApplicationContext target) {
        target.registerBean(ThreadPoolTaskScheduler.class);
    }

    private void refreshWithProvider() {
        context.registerBean(LeaseholdLockProvider.class, () -> provider);
        context.refresh();
    }

    private void awaitJob() throws InterruptedException {
        started.countDown();
        jobEnded.await();
    }

    private void awaitJobAndHideInterrupt() {
        try {
            awaitJob();
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException("the report was aborted");
        }
    }

    private void underShedLock(Task task) throws Throwable {
        var configuration = new LockConfiguration(Instant.now(), "report", Duration.ofHours(1), Duration.ZERO);
        new DefaultLockingTaskExecutor(provider).executeWithLock(task, configuration);
    }

    /** Starts a task on a context's scheduler. Returns a future of its end, which has its exception or null. */
    private CompletableFuture<Throwable> start(ApplicationContext owner, Task task) throws InterruptedException {
        var end = new CompletableFuture<Throwable>();
        owner.getBean(Executor.class).execute(() -> {
            try {
                task.call();
                end.complete(null);
            } catch (Throwable error) {
                end.complete(error);
            }
        });
        started.await();
        return end;
    }

    private void assertRenewedAfter(CompletableFuture<Throwable> end) throws Exception {
        end.get();
        awaitRenewals(fake.locks(), "report", TTL);
    }

    private void assertReleasedWhenJobEnds(CompletableFuture<Throwable> end) throws Exception {
        jobEnded.countDown();
        assertEquals(null, end.get());
        assertTrue(fake.locks().get("report").isFree());
    }

    @Test
    void interruptedShedLockTaskIsRenewed() throws Exception {
        refreshWithProvider();
        var end = start(context, () -> underShedLock(this::awaitJob));
        context.close();
        assertRenewedAfter(end);
    }

    @Test
    void extendedLockAtLeastForDoesNotReleaseInterruptedTask() throws Exception {
        refreshWithProvider();
        var end = start(
                context,
                () -> underShedLock(() -> {
                    LockExtender.extendActiveLock(Duration.ofHours(1), TTL.dividedBy(2));
                    awaitJob();
                }));
        context.close();
        assertRenewedAfter(end);
    }

    @ParameterizedTest
    @ValueSource(strings = {"executeLocked", "run", "translated", "try"})
    void interruptedBlockIsRenewed(String form) throws Exception {
        context.registerBean(LeaseholdLockRegistry.class, () -> registry);
        context.refresh();
        var end = start(context, () -> {
            switch (form) {
                case "executeLocked" -> registry.executeLocked("report", this::awaitJob);
                case "run" -> locks.run("report", _ -> awaitJob());
                case "translated" -> registry.executeLocked("report", this::awaitJobAndHideInterrupt);
                default -> {
                    try (var _ = locks.acquire("report").interruptOnLoss()) {
                        awaitJob();
                    }
                }
            }
        });
        context.close();
        assertRenewedAfter(end);
    }

    @Test
    void taskThatChildContextInterruptsIsRenewed() throws Exception {
        refreshWithProvider();
        var child = newContext(context);
        addScheduler(child);
        child.refresh();
        var end = start(child, () -> underShedLock(this::awaitJob));
        child.close();
        assertRenewedAfter(end);
    }

    @Test
    void taskThatStartsAfterChildContextHasClosedReleases() throws Exception {
        refreshWithProvider();
        var child = newContext(context);
        addScheduler(child);
        child.refresh();
        child.close();
        assertReleasedWhenJobEnds(start(context, () -> underShedLock(this::awaitJob)));
    }

    @Test
    void childContextWithoutExecutorDoesNotAffectTask() throws Exception {
        refreshWithProvider();
        var child = newContext(context);
        child.refresh();
        var end = start(context, () -> underShedLock(this::awaitJob));
        child.close();
        assertReleasedWhenJobEnds(end);
    }

    @Test
    void otherApplicationDoesNotAffectTask() throws Exception {
        refreshWithProvider();
        var other = newContext(null);
        other.registerBean(LeaseholdLockProvider.class, () -> new LeaseholdLockProvider(fake.locks()));
        other.refresh();
        var end = start(context, () -> underShedLock(this::awaitJob));
        other.close();
        assertReleasedWhenJobEnds(end);
    }

    @Test
    void bothModulesHaveSameListener() throws Exception {
        var shedLock = Files.readAllLines(Path.of("../shedlock/src/main/java/leasehold/shedlock/ContextListener.java"));
        var integration = Files.readAllLines(
                Path.of("../spring-integration/src/main/java/leasehold/spring/integration/ContextListener.java"));
        // The first line has the package.
        assertEquals(shedLock.subList(1, shedLock.size()), integration.subList(1, integration.size()));
    }
}
