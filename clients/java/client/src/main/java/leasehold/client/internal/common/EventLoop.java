package leasehold.client.internal.common;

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
 * An event loop without a dedicated thread. Tasks run one at a time and in order, on whichever thread submits one while
 * the loop is idle. A request therefore reaches its hold without a thread handoff, and no thread blocks on a mutex.
 *
 * <p>Tasks must not block or run user code, which includes log handlers: see {@link BackgroundLog}.
 */
public final class EventLoop {
    private static final long THREAD_KEEP_ALIVE = SECONDS.toNanos(10);
    /**
     * A pool thread takes over after this many tasks, so that a caller does not run other threads' tasks indefinitely.
     */
    private static final int TASKS_PER_TURN = 256;

    public final Clock clock;
    /** Runs each task on a separate thread. Throws an {@link OutOfMemoryError} if the JVM cannot start one. */
    public final Executor threads;

    private final long keepAlive;
    private final ThreadPoolExecutor pool;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isRunning = new AtomicBoolean();
    private final ScheduledThreadPoolExecutor scheduler;
    private final TreeSet<Timer> timers = new TreeSet<>();
    private long nextSequence;
    /**
     * The scheduled wakeup, which fires no later than the earliest timer. It is never postponed, so most timers do not
     * wake the scheduler thread.
     */
    private Future<?> alarm;

    private long alarmAt = Clock.NEVER;
    private boolean stopsIdleThreads;

    public EventLoop(Clock clock) {
        this(clock, daemonThreadFactory(), THREAD_KEEP_ALIVE);
    }

    public EventLoop(Clock clock, ThreadFactory factory, long keepAlive) {
        this.clock = clock;
        this.keepAlive = keepAlive;
        pool = new ThreadPoolExecutor(0, Integer.MAX_VALUE, keepAlive, NANOSECONDS, new SynchronousQueue<>(), factory);
        threads = pool;
        scheduler = new ScheduledThreadPoolExecutor(1, factory);
        scheduler.setKeepAliveTime(keepAlive, NANOSECONDS);
        scheduler.allowCoreThreadTimeOut(true);
        scheduler.setRemoveOnCancelPolicy(true);
    }

    /** Submits a task from any thread. If the loop is busy, this returns before the task has run. */
    public void run(Runnable task) {
        tasks.add(task);
        while (!drain(TASKS_PER_TURN)) {
            try {
                threads.execute(() -> drain(Long.MAX_VALUE));
                return;
            } catch (OutOfMemoryError noThread) {
                // No thread is available, so keep draining on this one.
            }
        }
    }

    /** Starts the scheduler thread if necessary. Throws an {@link OutOfMemoryError} if the JVM cannot start it. */
    public void startTimerThread() {
        scheduler.prestartCoreThread();
    }

    /** From now on, threads exit as soon as they have no work. Must be called on the event loop. */
    public void stopIdleThreads() {
        stopsIdleThreads = true;
        pool.setKeepAliveTime(1, NANOSECONDS);
        stopSchedulerIfIdle();
    }

    public Timer newTimer(Runnable task) {
        return new Timer(task);
    }

    /** Runs queued tasks unless another thread is already doing so. Returns false if the limit was reached first. */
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

    private void runDueTimers() {
        alarmAt = -Clock.NEVER; // Suppress rescheduling until all due timers have run.
        long now = clock.now();
        long sequenceLimit = nextSequence;
        while (!timers.isEmpty() && timers.first().dueAt <= now && timers.first().sequence < sequenceLimit) {
            var due = timers.first();
            due.cancel();
            runLogged(due.task);
        }
        alarmAt = Clock.NEVER;
        if (!timers.isEmpty()) {
            advanceAlarm(timers.first().dueAt);
        }
    }

    private void advanceAlarm(long dueAt) {
        if (dueAt < alarmAt) {
            if (stopsIdleThreads) { // The scheduler thread wakes once per keep-alive time while an alarm is pending.
                scheduler.setKeepAliveTime(keepAlive, NANOSECONDS);
            }
            var replaced = alarm;
            alarm = scheduler.schedule(() -> run(this::runDueTimers), dueAt - clock.now(), NANOSECONDS);
            alarmAt = dueAt;
            if (replaced != null) {
                replaced.cancel(false);
            }
        }
    }

    private void stopSchedulerIfIdle() {
        if (stopsIdleThreads && timers.isEmpty()) {
            if (alarm != null) {
                alarm.cancel(false);
            }
            alarmAt = Clock.NEVER;
            scheduler.setKeepAliveTime(1, NANOSECONDS);
        }
    }

    private static void runLogged(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error error) {
            BackgroundLog.log(System.Logger.Level.ERROR, "a background task failed: locks might not be renewed", error);
        }
    }

    static ThreadFactory daemonThreadFactory() {
        var count = new AtomicInteger();
        return task -> {
            var thread = new Thread(null, task, "leasehold-" + count.incrementAndGet(), 0, false);
            thread.setDaemon(true);
            thread.setContextClassLoader(EventLoop.class.getClassLoader());
            return thread;
        };
    }

    /** Runs a task on the event loop at a given {@link Clock} time. Confined to the event loop. */
    public final class Timer implements Comparable<Timer> {
        private final Runnable task;
        private long dueAt;
        private long sequence;
        private boolean isSet;

        private Timer(Runnable task) {
            this.task = task;
        }

        public boolean isSet() {
            return isSet;
        }

        /** Schedules the timer, replacing any previous schedule. */
        public void setAt(long time) {
            cancel();
            dueAt = time;
            sequence = nextSequence++;
            isSet = timers.add(this);
            advanceAlarm(time);
        }

        public void setAfter(long delay) {
            setAt(clock.now() + delay);
        }

        public void cancel() {
            if (isSet) {
                isSet = false;
                timers.remove(this);
                stopSchedulerIfIdle();
            }
        }

        @Override
        public int compareTo(Timer other) {
            return dueAt != other.dueAt ? Long.compare(dueAt, other.dueAt) : Long.compare(sequence, other.sequence);
        }
    }
}
