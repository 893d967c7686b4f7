package leasehold.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * An event loop without a thread of its own. Tasks run one at a time and in order, on whichever thread submits one while the loop
 * is idle. A request therefore needs no hand-off to reach its hold, and no thread ever waits for a mutex.
 *
 * <p>Tasks must not block or run user code.
 */
final class Loop {
    private static final long THREAD_IDLE_S = 10;
    /** A pool thread takes over after this many tasks, so that a caller does not work for others indefinitely. */
    private static final int TASKS_PER_TURN = 256;

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    final Clock clock;
    /** Gives each task a thread. Throws an {@link OutOfMemoryError} if the JVM cannot start one. */
    final Executor threads;

    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isRunning = new AtomicBoolean();
    private final ScheduledThreadPoolExecutor alarms;
    private final TreeSet<Timer> timers = new TreeSet<>();
    private long timerCount;
    /** Rings no later than the first timer. It is never postponed, so most timers do not wake its thread. */
    private Future<?> alarm;

    private long alarmAt = Hold.NEVER;

    Loop(Clock clock) {
        this(clock, daemons());
    }

    Loop(Clock clock, ThreadFactory factory) {
        this.clock = clock;
        threads =
                new ThreadPoolExecutor(0, Integer.MAX_VALUE, THREAD_IDLE_S, SECONDS, new SynchronousQueue<>(), factory);
        alarms = new ScheduledThreadPoolExecutor(1, factory);
        alarms.setKeepAliveTime(THREAD_IDLE_S, SECONDS);
        alarms.allowCoreThreadTimeOut(true);
        alarms.setRemoveOnCancelPolicy(true);
    }

    /** Submits a task from any thread. If the loop is busy, this returns before the task has run. */
    void run(Runnable task) {
        tasks.add(task);
        while (!drain(TASKS_PER_TURN)) {
            try {
                threads.execute(() -> drain(Long.MAX_VALUE));
                return;
            } catch (OutOfMemoryError noThread) {
                // This thread takes another turn.
            }
        }
    }

    /** Starts the thread of the timers if necessary. Throws an {@link OutOfMemoryError} if the JVM cannot. */
    void startTimerThread() {
        alarms.prestartCoreThread();
    }

    Timer timer(Runnable task) {
        return new Timer(task);
    }

    /** Runs tasks unless another thread is doing so. Returns false if some are left because of the limit. */
    private boolean drain(long limit) {
        long count = 0;
        while (!tasks.isEmpty() && isRunning.compareAndSet(false, true)) {
            try {
                for (; !tasks.isEmpty(); count++) {
                    if (count == limit) {
                        return false;
                    }
                    runLogged(tasks.remove());
                }
            } finally {
                isRunning.set(false);
            }
        }
        return true;
    }

    private void ring() {
        alarmAt = -Hold.NEVER; // The timers that are set below share one new alarm.
        long now = clock.now();
        long setBefore = timerCount;
        while (!timers.isEmpty() && timers.first().at <= now && timers.first().order < setBefore) {
            var due = timers.first();
            due.cancel();
            runLogged(due.task);
        }
        alarmAt = Hold.NEVER;
        if (!timers.isEmpty()) {
            advanceAlarm(timers.first().at);
        }
    }

    private void advanceAlarm(long at) {
        if (at < alarmAt) {
            var replaced = alarm;
            alarm = alarms.schedule(() -> run(this::ring), at - clock.now(), NANOSECONDS);
            alarmAt = at;
            if (replaced != null) {
                replaced.cancel(false);
            }
        }
    }

    private static void runLogged(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error problem) {
            LOGGER.log(System.Logger.Level.ERROR, "a background task failed: locks might not be renewed", problem);
        }
    }

    private static ThreadFactory daemons() {
        var count = new AtomicInteger();
        return task -> {
            var thread = new Thread(null, task, "leasehold-" + count.incrementAndGet(), 0, false);
            thread.setDaemon(true);
            thread.setContextClassLoader(Loop.class.getClassLoader());
            return thread;
        };
    }

    /** Runs a task on the loop at a time of its {@link Clock}. Confined to the loop. */
    final class Timer implements Comparable<Timer> {
        private final Runnable task;
        private long at;
        private long order;
        private boolean isSet;

        private Timer(Runnable task) {
            this.task = task;
        }

        boolean isSet() {
            return isSet;
        }

        /** Replaces the previous time, if any. */
        void setAt(long time) {
            cancel();
            at = time;
            order = timerCount++;
            isSet = timers.add(this);
            advanceAlarm(time);
        }

        void setAfter(long delay) {
            setAt(clock.now() + delay);
        }

        void cancel() {
            if (isSet) {
                isSet = false;
                timers.remove(this);
            }
        }

        @Override
        public int compareTo(Timer other) {
            return at != other.at ? Long.compare(at, other.at) : Long.compare(order, other.order);
        }
    }
}
