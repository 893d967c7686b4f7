package leasehold.client;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;

/** Runs a limited number of tasks concurrently, and queues the others. */
final class Slots implements Executor {
    private final Executor executor;
    private final Queue<Runnable> queue = new ArrayDeque<>();
    private int free;

    Slots(int count, Executor executor) {
        free = count;
        this.executor = executor;
    }

    @Override
    public void execute(Runnable task) {
        synchronized (this) {
            if (free == 0) {
                queue.add(task);
                return;
            }
            free--;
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
        } catch (RuntimeException | Error problem) {
            releaseSlot();
            throw problem;
        }
    }

    private synchronized void releaseSlot() {
        free++;
    }

    private synchronized Runnable next() {
        var task = queue.poll();
        if (task == null) {
            free++;
        }
        return task;
    }
}
