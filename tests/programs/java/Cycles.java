import java.io.OutputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/** Long-lived threads repeat a cycle until standard input ends. Each cycle prints "ok" or its error. */
final class Cycles {
    private static final int THREADS = 4;
    private static final long PAUSE_MS = 30;

    private Cycles() {}

    /** {@code cycle} gets an unused lock name. */
    static void run(Consumer<String> cycle) throws Exception {
        var stopping = new AtomicBoolean();
        List<Callable<Void>> tasks = new ArrayList<>();
        tasks.add(() -> {
            System.in.transferTo(OutputStream.nullOutputStream());
            stopping.set(true);
            return null;
        });
        for (int thread = 0; thread < THREADS; thread++) {
            tasks.add(() -> {
                while (!stopping.get()) {
                    try {
                        cycle.accept(UUID.randomUUID().toString());
                        System.out.println("ok");
                    } catch (RuntimeException | AssertionError error) {
                        System.out.println((error + ", caused by " + error.getCause()).replace('\n', ' '));
                    }
                    Thread.sleep(PAUSE_MS);
                }
                return null;
            });
        }
        Check.concurrently(tasks);
    }
}
