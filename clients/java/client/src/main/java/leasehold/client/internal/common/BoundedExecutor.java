package leasehold.client.internal.common;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;

/** Runs a limited number of tasks concurrently, and queues the others. */
public final class BoundedExecutor implements Executor {
    private final Executor executor;
    private final Queue<Runnable> queue = new ArrayDeque<>();
    private int freeSlots;

    public BoundedExecutor(int count, Executor executor) {
        freeSlots = count;
        this.executor = executor;
    }

    @Override
    public void execute(Runnable task) {
        synchronized (this) {
            if (freeSlots == 0) {
                queue.add(task);
                return;
            }
            freeSlots--;
        }
        try {
            executor.execute(() -> runAll(task));
        } catch (RuntimeException | Error noThread) {
            releaseSlot();
            throw noThread;
        }
    }

    private void runAll(Runnable first) {
        try {
            for (var task = first; task != null; task = next()) {
                task.run();
            }
        } catch (RuntimeException | Error error) {
            releaseSlot();
            throw error;
        }
    }

    private synchronized void releaseSlot() {
        freeSlots++;
    }

    private synchronized Runnable next() {
        var task = queue.poll();
        if (task == null) {
            freeSlots++;
        }
        return task;
    }
}
