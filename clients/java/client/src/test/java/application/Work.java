package application;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;

/** Application code. It is outside the client's package, because the shutdown hook ignores that package's frames. */
public final class Work {
    private Work() {}

    public static void runForever(CountDownLatch hasStarted) {
        hasStarted.countDown();
        new Semaphore(0).acquireUninterruptibly();
    }
}
