package leasehold.client;

import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;

/**
 * The child process of {@link ShutdownTest}. If the scenario's name starts with "endless", it never releases its lock.
 * Otherwise its grace period exceeds the test timeout, so a test fails if shutdown waits it out.
 */
final class ShutdownProgram {
    static final Duration SHORT_TTL = Duration.ofSeconds(6);

    private ShutdownProgram() {}

    public static void main(String[] arguments) throws Exception {
        var grace = arguments[0].startsWith("endless") ? Duration.ofMillis(100) : Duration.ofMinutes(10);
        var locks = Locks.builder().shutdownGrace(grace).build();
        var lock = locks.acquire("orders");
        System.out.println("held");
        switch (arguments[0]) {
            case "run" -> {
                lock.close();
                try {
                    locks.run("orders", leadership -> {
                        System.out.println("leads");
                        try {
                            Thread.sleep(Long.MAX_VALUE);
                        } catch (InterruptedException stop) {
                            // Returning releases the lock.
                        }
                    });
                } catch (LockLostException lost) {
                    System.out.println(lost.getMessage());
                    locks.acquire("orders");
                }
            }
            case "wait" -> {
                lock.close();
                System.out.println("acquired " + locks.acquire("stock"));
            }
            case "work" -> {
                awaitEndOfInput();
                System.out.println("still held: " + lock.isHeld());
                lock.close();
            }
            default -> startEndlessWork(arguments[0], locks, lock);
        }
    }

    private static void startEndlessWork(String scenario, Locks locks, HeldLock lock) throws Exception {
        switch (scenario) {
            case "endless-return" -> {}
            case "endless-throw" -> throw new IllegalStateException("the job has failed");
            case "endless-close" -> locks.close();
            case "endless-exit" -> System.exit(0);
            case "endless-executor" -> startExecutor();
            case "endless-callback" -> {
                lock.close();
                var isWorking = new CountDownLatch(1);
                locks.exclusive("stock").callAsync(held -> {
                    isWorking.countDown();
                    runForever();
                    return null;
                });
                System.out.println("queued");
                isWorking.await();
            }
            case "endless-daemon" -> startDaemon();
            case "endless-daemon-and-close" -> {
                addHook(locks::close);
                startDaemon();
            }
            case "endless-hook" -> addHook(ShutdownProgram::awaitEndOfInput);
            case "endless-hook-after-close" -> {
                lock.close();
                locks.exclusive("orders").ttl(SHORT_TTL).acquire();
                startDaemon();
                addHook(ShutdownProgram::awaitEndOfInput);
                locks.close();
                System.out.println("closed");
            }
            case "endless-until-hook" -> {
                var reader = Locks.fromEnvironment();
                addHook(() -> {
                    awaitEndOfInput();
                    lock.releaseInBackground();
                    while (reader.get("orders").isHeld()) {
                        Thread.yield();
                    }
                });
                System.out.println("works");
                runForever();
            }
            case "endless-run" -> {
                lock.close();
                locks.run("orders", held -> awaitJob());
            }
            case "endless-run-interrupted-in-hook" -> {
                lock.close();
                runInHook(() -> locks.run("orders", held -> {
                    try {
                        interruptAtJoin();
                    } catch (InterruptedException stop) {
                        Thread.currentThread().interrupt();
                        throw new IllegalStateException("stopped");
                    }
                }));
            }
            case "endless-try-interrupted-in-hook" -> {
                lock.close();
                runInHook(() -> {
                    try (var held = locks.acquire("orders").interruptOnLoss()) {
                        held.check();
                        interruptAtJoin();
                    }
                });
            }
            case "endless-try" -> {
                try (var held = lock.interruptOnLoss()) {
                    held.check();
                    awaitJob();
                }
            }
            default -> throw new AssertionError("unknown scenario " + scenario);
        }
    }

    private static void addHook(Runnable task) {
        Runtime.getRuntime().addShutdownHook(new Thread(task));
    }

    private interface Block {
        void run() throws InterruptedException;
    }

    /** Runs a block that begins during the exit. The client then has no hook, so it sends no signal of its own. */
    private static void runInHook(Block block) {
        addHook(() -> {
            try {
                block.run();
            } catch (InterruptedException | LockLostException stopped) {
                // The process ends.
            }
        });
        System.out.println("works");
        runForever();
    }

    private static void interruptAtJoin() throws InterruptedException {
        var job = startDaemon();
        Thread.currentThread().interrupt();
        job.join();
    }

    private static void awaitEndOfInput() {
        new Scanner(System.in).hasNext();
    }

    private static void runForever() {
        new Semaphore(0).acquireUninterruptibly();
    }

    private static Thread startDaemon() {
        var worker = new Thread(ShutdownProgram::runForever);
        worker.setDaemon(true);
        worker.start();
        return worker;
    }

    private static void awaitJob() throws InterruptedException {
        var job = startDaemon();
        System.out.println("works");
        job.join();
    }

    /** Starts a job that never touches the lock, and runs from the end of main until the test closes stdin. */
    private static void startExecutor() {
        var main = Thread.currentThread();
        var jobs = Executors.newSingleThreadExecutor();
        jobs.submit(() -> {
            main.join();
            System.out.println("works");
            return System.in.read();
        });
        jobs.shutdown();
    }
}
