package leasehold.shedlock;

import java.util.UUID;
import java.util.concurrent.Executor;
import java.util.stream.Stream;
import leasehold.client.Locks;
import leasehold.client.internal.hold.Container;
import leasehold.client.internal.hold.Containers;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ApplicationContextEvent;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ExecutorConfigurationSupport;
import org.springframework.scheduling.config.ScheduledTaskHolder;

/**
 * Reports the phases of a context's shutdown to the client, whoever closes the context.
 *
 * <p>Spring publishes a {@link ContextClosedEvent}, waits for the tasks of its executors as it stops their lifecycle,
 * and interrupts the remaining ones as it destroys the beans. The destruction of the client's own bean would be too
 * late a signal: it may follow the interrupt, and the client need not be a bean.
 *
 * <p>Each Spring module works without the other, so both have this class. A test keeps the copies identical.
 */
final class ContextListener implements ApplicationListener<ApplicationContextEvent>, Ordered {
    private final Containers containers;
    /** The context of the bean that registered this listener, or null. */
    private final ConfigurableApplicationContext beanContext;

    /**
     * Spring Boot creates this listener for every application, from {@code spring.factories}. It covers a provider or
     * registry that is no bean, such as one that another wraps, and which Spring therefore never calls.
     */
    ContextListener() {
        this(Containers.ALL, null);
    }

    private ContextListener(Containers containers, ConfigurableApplicationContext beanContext) {
        this.containers = containers;
        this.beanContext = beanContext;
    }

    /** Watches the context of a bean that uses the client. A listener also receives the events of child contexts. */
    static void watch(ConfigurableApplicationContext context, Locks locks) {
        var containers = Containers.of(locks);
        containers.add(context, context::isActive);
        context.addApplicationListener(new ContextListener(containers, context));
    }

    @Override
    public void onApplicationEvent(ApplicationContextEvent event) {
        if (!(event.getApplicationContext() instanceof ConfigurableApplicationContext context)
                || !context.isActive()
                || !mayRunTasks(context)) {
            return;
        }
        var container = containers.add(context, context::isActive);
        if (event instanceof ContextClosedEvent) {
            container.beginWaiting();
            // Spring looks up the lifecycle beans after this event. The name is unique among a context's listeners.
            context.getBeanFactory().registerSingleton("leasehold-" + UUID.randomUUID(), new EndOfWait(container));
        }
    }

    /** The closing thread must not go on to interrupt a task before this listener has run. */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    /** Another listener may take long, such as the one that closes the child contexts. */
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    /**
     * An application goes on after it has closed a helper context. If that counted as a shutdown, each task that is
     * running at the time would keep its lock for good. Spring cannot interrupt a task in a child context that has no
     * executor or scheduler of its own.
     */
    private boolean mayRunTasks(ConfigurableApplicationContext context) {
        return context == beanContext
                || context.getParent() == null
                || Stream.of(Executor.class, TaskScheduler.class, ScheduledTaskHolder.class)
                        .anyMatch(type -> context.getBeanNamesForType(type, true, false).length > 0);
    }

    /** Spring stops this bean as soon as its executors have finished their tasks, or the wait for them has timed out. */
    private record EndOfWait(Container container) implements SmartLifecycle {
        @Override
        public int getPhase() {
            return ExecutorConfigurationSupport.DEFAULT_PHASE - 1;
        }

        @Override
        public boolean isRunning() {
            return true;
        }

        @Override
        public void start() {}

        @Override
        public void stop() {
            container.beginInterrupting();
        }
    }
}
