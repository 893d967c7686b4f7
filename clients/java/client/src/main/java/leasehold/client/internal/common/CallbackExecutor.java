package leasehold.client.internal.common;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Runs user callbacks, which may block. No task waits for another, but threads are added one at a time, so a burst of
 * short tasks shares a few threads.
 */
public final class CallbackExecutor implements Executor {
    private static final long RETRY_DELAY = TimeUnit.MILLISECONDS.toNanos(100);

    private final EventLoop loop;
    private final EventLoop.Timer retryTimer;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isAddingThread = new AtomicBoolean();

    public CallbackExecutor(EventLoop loop) {
        this.loop = loop;
        retryTimer = loop.newTimer(this::addThread);
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        addThread();
    }

    private void addThread() {
        if (!tasks.isEmpty() && isAddingThread.compareAndSet(false, true)) {
            try {
                loop.threads.execute(this::drain);
            } catch (OutOfMemoryError noThread) {
                isAddingThread.set(false);
                loop.run(() -> retryTimer.setAfter(RETRY_DELAY));
            }
        }
    }

    private void drain() {
        isAddingThread.set(false);
        for (var task = tasks.poll(); task != null; task = tasks.poll()) {
            addThread();
            task.run();
            Thread.interrupted(); // The next task must not inherit an interrupt.
        }
    }
}
