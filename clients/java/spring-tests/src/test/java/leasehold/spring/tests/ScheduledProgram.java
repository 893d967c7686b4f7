package leasehold.spring.tests;

import java.util.concurrent.CountDownLatch;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** The child process of {@link ScheduledShutdownTest}. Its task waits for a job on another thread. */
@EnableAutoConfiguration
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "PT10M")
class ScheduledProgram implements DisposableBean {
    private static final CountDownLatch JOB_MAY_END = new CountDownLatch(1);
    private static volatile Thread taskThread;

    public static void main(String[] arguments) {
        SpringApplication.run(ScheduledProgram.class, arguments);
    }

    @Bean
    static Locks locks() {
        return Locks.fromEnvironment();
    }

    @Bean
    static LockProvider lockProvider(Locks locks) {
        return new LeaseholdLockProvider(locks);
    }

    @Value("${job-ends}")
    private boolean endsJob;

    @Scheduled(initialDelay = 0)
    @SchedulerLock(name = "report")
    public void report() throws InterruptedException {
        taskThread = Thread.currentThread();
        var job = Thread.ofPlatform().start(() -> {
            System.out.println("works");
            try {
                JOB_MAY_END.await();
            } catch (InterruptedException unexpected) {
                throw new AssertionError(unexpected);
            }
        });
        job.join();
    }

    @EventListener(ContextClosedEvent.class)
    public void beginShutdown() {
        if (endsJob) {
            JOB_MAY_END.countDown();
        }
    }

    /** Stands for a bean that drains its executor. The client's own hook acts only after this. */
    @Override
    public void destroy() throws InterruptedException {
        taskThread.join();
    }
}
