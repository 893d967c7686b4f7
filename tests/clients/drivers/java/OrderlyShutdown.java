import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/** The shutdown hook of a service, which lets its workers finish. */
final class OrderlyShutdown {
    private static final Queue<Thread> WORKERS = new ConcurrentLinkedQueue<>();
    private static volatile Runnable lastStep = () -> {};

    private OrderlyShutdown() {}

    static void enable() {
        Runtime.getRuntime().addShutdownHook(new Thread(OrderlyShutdown::run));
    }

    static void awaitAtExit(Thread worker) {
        WORKERS.add(worker);
    }

    static void setLastStep(Runnable step) {
        lastStep = step;
    }

    private static void run() {
        Driver.report("orderly", "waiting", "");
        try {
            for (var worker : WORKERS) {
                worker.join();
            }
        } catch (InterruptedException impossible) {
            throw new AssertionError(impossible);
        }
        lastStep.run();
    }
}
