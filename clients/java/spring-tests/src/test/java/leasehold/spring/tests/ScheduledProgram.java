package leasehold.spring.tests;

import java.util.concurrent.Semaphore;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.DisposableBean;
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
    /** The phase of Spring's shutdown in which the task ends. In all but the first, Spring has interrupted it. */
    enum Phase {
        WAITING,
        DESTROYING,
        CLOSED
    }

    private static final Semaphore JOB_MAY_END = new Semaphore(0);
    private static final Semaphore TASK_MAY_END = new Semaphore(0);
    private static volatile Thread taskThread;
    private static volatile Phase lastPhase;

    public static void main(String[] arguments) {
        lastPhase = Phase.valueOf(arguments[0]);
        SpringApplication.getShutdownHandlers().add(() -> endTaskIn(Phase.CLOSED));
        SpringApplication.run(ScheduledProgram.class, arguments);
    }

    /** The parameter makes Spring destroy this bean before it closes the client. */
    ScheduledProgram(Locks locks) {}

    @Bean
    static Locks locks() {
        return Locks.fromEnvironment();
    }

    @Bean
    static LockProvider lockProvider(Locks locks) {
        return new LeaseholdLockProvider(locks);
    }

    @Scheduled(initialDelay = 0)
    @SchedulerLock(name = "report")
    public void report() throws InterruptedException {
        taskThread = Thread.currentThread();
        var job = Thread.ofPlatform().start(JOB_MAY_END::acquireUninterruptibly);
        System.out.println("works");
        try {
            job.join();
        } catch (InterruptedException interrupted) {
            TASK_MAY_END.acquireUninterruptibly();
            throw interrupted;
        }
    }

    @EventListener(ContextClosedEvent.class)
    public void beginShutdown() {
        if (lastPhase == Phase.WAITING) {
            JOB_MAY_END.release();
        }
    }

    @Override
    public void destroy() {
        endTaskIn(Phase.DESTROYING);
    }

    /** Runs in Spring's hook. The client's own hook acts only after that. */
    private static void endTaskIn(Phase phase) {
        if (phase == lastPhase) {
            TASK_MAY_END.release();
            try {
                taskThread.join();
            } catch (InterruptedException unexpected) {
                throw new AssertionError(unexpected);
            }
        }
    }
}
