package leasehold.spring.tests;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import leasehold.client.Locks;
import leasehold.shedlock.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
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

    enum Ending {
        SIGTERM,
        /** {@code SpringApplication.exit}, which closes the context before the JVM's exit begins. */
        EXIT
    }

    enum Provider {
        BEAN,
        WRAPPED
    }

    private static final CountDownLatch STARTED = new CountDownLatch(1);
    private static final Semaphore JOB_MAY_END = new Semaphore(0);
    private static final Semaphore TASK_MAY_END = new Semaphore(0);
    private static volatile Thread taskThread;
    private static volatile Phase lastPhase;
    private static volatile Provider provider;

    private final Locks locks;

    public static void main(String[] arguments) throws InterruptedException {
        lastPhase = Phase.valueOf(arguments[0]);
        provider = Provider.valueOf(arguments[2]);
        SpringApplication.getShutdownHandlers().add(() -> endTaskIn(Phase.CLOSED));
        var context = SpringApplication.run(ScheduledProgram.class, arguments);
        STARTED.await();
        System.out.println("works");
        if (Ending.valueOf(arguments[1]) == Ending.EXIT) {
            int status = SpringApplication.exit(context);
            endTaskIn(Phase.CLOSED);
            System.exit(status);
        }
    }

    /** The parameter makes Spring destroy this bean before it closes the client. */
    ScheduledProgram(Locks locks) {
        this.locks = locks;
    }

    @Bean
    static Locks locks() {
        return Locks.fromEnvironment();
    }

    @Bean
    static LockProvider lockProvider(Locks locks) {
        var leasehold = new LeaseholdLockProvider(locks);
        return provider == Provider.BEAN
                ? leasehold
                : new KeepAliveLockProvider(leasehold, Executors.newSingleThreadScheduledExecutor());
    }

    @Scheduled(initialDelay = 0)
    @SchedulerLock(name = "report")
    public void report() throws InterruptedException {
        taskThread = Thread.currentThread();
        var job = Thread.ofPlatform().start(JOB_MAY_END::acquireUninterruptibly);
        STARTED.countDown();
        try {
            job.join();
        } catch (InterruptedException interrupted) {
            TASK_MAY_END.acquireUninterruptibly();
            throw interrupted;
        }
        locks.acquire("follow-up").close();
        System.out.println("finished undisturbed");
    }

    /** The delay gives the client's hook time to disturb the task, which it must not do while Spring waits. */
    @EventListener(ContextClosedEvent.class)
    public void beginShutdown() throws InterruptedException {
        if (lastPhase == Phase.WAITING) {
            Thread.sleep(500);
            JOB_MAY_END.release();
        }
    }

    @Override
    public void destroy() {
        endTaskIn(Phase.DESTROYING);
    }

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
