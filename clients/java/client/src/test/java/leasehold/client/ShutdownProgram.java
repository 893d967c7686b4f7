package leasehold.client;

import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.Semaphore;

/**
 * The child process of {@link ShutdownTest}. Unless the scenario's name starts with "endless", its grace period exceeds
 * the test timeout, so a test fails if shutdown waits it out.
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
            case "return" -> {}
            case "throw" -> throw new IllegalStateException("the job has failed");
            case "close" -> locks.close();
            case "exit" -> System.exit(3);
            case "other-client" -> Locks.builder().onLock(report -> {}).build().close();
            case "ended-callback" ->
                locks.exclusive("stock")
                        .callAsync(CompletableFuture::completedFuture)
                        .join();
            case "run" -> {
                lock.close();
                try {
                    locks.run("orders", leadership -> {
                        System.out.println("leads");
                        Thread.sleep(Long.MAX_VALUE);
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
            case "spring" -> {
                lock.close();
                var hook =
                        new Thread(() -> System.out.println(locks.tryAcquire("orders")), "SpringContextShutdownHook");
                Runtime.getRuntime().addShutdownHook(hook);
                locks.acquire("invoices");
            }
            case "interruptible" -> {
                try (var held = lock.interruptOnLoss()) {
                    held.check();
                    System.out.println("works");
                    Thread.sleep(Long.MAX_VALUE);
                }
            }
            case "draining-executor", "endless-executor" -> startExecutor();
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
            case "endless-virtual-thread" -> {
                Thread.startVirtualThread(ShutdownProgram::runForever);
                // An idle carrier thread ends after 30 s. From then on, no platform thread reveals the work.
                Conditions.waitUntil(() ->
                        Thread.getAllStackTraces().keySet().stream().noneMatch(ForkJoinWorkerThread.class::isInstance));
            }
            case "endless-run" -> {
                lock.close();
                locks.run("orders", held -> awaitJob());
            }
            case "endless-run-that-hook-interrupts" -> {
                lock.close();
                var main = Thread.currentThread();
                // The client signals the stop only after a hook with this name has ended.
                Runnable interrupt = () -> {
                    main.interrupt();
                    while (main.isAlive()) {
                        Thread.yield();
                    }
                };
                Runtime.getRuntime().addShutdownHook(new Thread(interrupt, "SpringContextShutdownHook"));
                locks.run("orders", held -> {
                    try {
                        awaitJob();
                    } catch (InterruptedException stop) {
                        main.interrupt();
                        throw new IllegalStateException("stopped");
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
