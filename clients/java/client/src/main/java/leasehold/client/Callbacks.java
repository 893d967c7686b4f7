package leasehold.client;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Runs user code, which may block. No task waits for another, but only one thread is being added at any time, so a burst of short
 * tasks shares a few threads.
 */
final class Callbacks implements Executor {
    private static final long RETRY = TimeUnit.MILLISECONDS.toNanos(100);

    private final Loop loop;
    private final Loop.Timer retry;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isAddingThread = new AtomicBoolean();

    Callbacks(Loop loop) {
        this.loop = loop;
        retry = loop.timer(this::addThread);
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
                loop.run(() -> retry.setAfter(RETRY));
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
