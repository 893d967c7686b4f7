import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;
import java.util.function.Supplier;
import leasehold.client.ClusterLock;
import leasehold.client.ClusterUnavailableException;
import leasehold.client.HeldLock;
import leasehold.client.LockLostException;
import leasehold.client.LockNotAcquiredException;
import leasehold.client.LockRequest;
import leasehold.client.Locks;
import leasehold.client.Loss;
import leasehold.client.ReentrantClusterLock;
import leasehold.client.RequestRejectedException;
import leasehold.client.Watch;

/** An acquire and its lock, a read, a watch, or a load. */
final class Handle {
    interface Action {
        void run() throws Exception;
    }

    private final String name;
    private final CompletableFuture<String> finish = new CompletableFuture<>();
    private final Load load = new Load();
    private Executor executor = task -> newThread(task).start();
    private volatile Runnable cancel;
    private volatile Runnable release;
    private volatile HeldLock lock;
    /** Looks the grant up as the application would. */
    private volatile Supplier<HeldLock> lookup = () -> lock;

    Handle(String name) {
        this.name = name;
    }

    void execute(Driver.Client client, String[] words) {
        switch (words[0]) {
            case "acquire", "run" -> start(client, words);
            case "lead" -> lead(client.locks(), Driver.decode(words[2]));
            case "exit-hook" -> addExitHook(client.locks(), Driver.decode(words[2]));
            case "spawn" -> acquireForWorker(requestWithTtl(client.locks(), words), words[4]);
            case "delegate" -> delegate(requestWithTtl(client.locks(), words), words[4]);
            case "finish" -> finish.complete(words[2]);
            case "cancel" -> cancel.run();
            case "check" -> report(lock.isHeld() ? "valid" : "invalid", "");
            case "token" -> executor.execute(() -> reportErrors(this::reportToken));
            case "await-loss" -> reportLoss();
            case "release" -> executor.execute(() -> reportResult("released", release::run));
            case "background" -> {
                lock.releaseInBackground();
                report("returned", "");
            }
            case "load" -> {
                spawn(() -> {
                    load.run(words[2], words[3], Integer.parseInt(words[4]), words[7]);
                    report("ended", "");
                });
                cancel = load::stop;
            }
            case "count" -> report("cycles", load.cycles.sum() + " " + System.nanoTime());
            default -> {
                var locks = client.locks();
                spawn(() -> read(locks, words[0], Driver.decode(words[2])));
            }
        }
    }

    private void start(Driver.Client client, String[] words) {
        var request = parseRequest(client.locks(), words);
        var task = option(words, "task");
        var object = option(words, "object");
        var wait = switch (words[4]) {
            case "forever" -> null;
            case "longest" -> ChronoUnit.FOREVER.getDuration();
            default -> millis(words[4]);
        };
        if (words[0].equals("run")) {
            spawn(() -> reportResult("done", () -> runAndRelease(request)));
        } else if (task.isPresent() || object.isPresent()) {
            executor = client.tasks.computeIfAbsent(
                    task.orElse(name), key -> Executors.newSingleThreadExecutor(Handle::newThread));
            var target = client.objects.computeIfAbsent(
                    object.orElse(name),
                    key -> task.isPresent()
                            ? request.reentrantLock()
                            : client.locks().lock(Driver.decode(words[2])));
            executor.execute(() -> reportErrors(() -> lock(target, wait)));
        } else if (wait != null) {
            spawn(() -> onHeld((wait.isZero() ? request.tryAcquire() : request.tryAcquire(wait)).lock()));
        } else {
            spawn(() -> onHeld(request.acquire()));
        }
    }

    private static Optional<String> option(String[] words, String key) {
        return Arrays.stream(words)
                .skip(5)
                .filter(word -> word.startsWith(key + "="))
                .findAny();
    }

    private void lead(Locks locks, String lockName) {
        var request = locks.exclusive(lockName).ttl(Duration.ofMinutes(10));
        OrderlyShutdown.awaitAtExit(runUntilStop(request, this::awaitStop));
    }

    private Thread runUntilStop(LockRequest request, LockRequest.Work<InterruptedException> work) {
        return spawn(() -> {
            try {
                request.run(work);
            } catch (LockLostException stopped) {
                // The JVM is exiting, or the client was closed.
            }
        });
    }

    private void awaitStop(HeldLock held) {
        report("held", held.token());
        try {
            Thread.sleep(Long.MAX_VALUE);
        } catch (InterruptedException stop) {
            report("stopped", held.token());
        }
    }

    private void addExitHook(Locks locks, String lockName) {
        lead(locks, lockName);
        OrderlyShutdown.setLastStep(() -> {
            try {
                locks.acquire(lockName);
            } catch (InterruptedException | IllegalStateException error) {
                report("hook-ended", error);
            }
        });
    }

    private void acquireForWorker(LockRequest request, String stopFile) {
        long token = request.acquireUninterruptibly().token();
        if (!stopFile.equals("-")) {
            startWorker(stopFile);
        }
        report("held", token);
    }

    private void delegate(LockRequest request, String stopFile) {
        runUntilStop(request, held -> {
            var worker = startWorker(stopFile);
            report("held", held.token());
            worker.join();
        });
    }

    private Thread startWorker(String stopFile) {
        var worker = spawn(() -> {
            while (!Files.exists(Path.of(Driver.decode(stopFile)))) {
                Thread.sleep(20);
            }
            report("worked", "");
        });
        OrderlyShutdown.awaitAtExit(worker);
        return worker;
    }

    private static LockRequest requestWithTtl(Locks locks, String[] words) {
        return locks.exclusive(Driver.decode(words[2])).ttl(millis(words[3]));
    }

    private static LockRequest parseRequest(Locks locks, String[] words) {
        var request = locks.exclusive();
        for (var item : words[2].split(",")) {
            var parts = item.split(":");
            var lock = Driver.decode(parts[0]);
            var mode = parts.length == 1 ? new String[0] : parts[1].split("/");
            request = switch (mode.length) {
                case 0 -> request.exclusive(lock);
                case 1 -> request.shared(lock);
                default -> request.permits(lock, Integer.parseInt(mode[0]), Integer.parseInt(mode[1]));
            };
        }
        for (var option : Arrays.copyOfRange(words, 5, words.length)) {
            var parts = option.split("=", 2);
            var value = Driver.decode(parts[1]);
            request = switch (parts[0]) {
                case "min_hold" -> request.minHold(millis(value));
                case "max_hold" -> request.maxHold(millis(value));
                case "lock_delay" -> request.lockDelay(millis(value));
                case "priority" -> request.priority(Integer.parseInt(value));
                case "value" -> request.value(value);
                case "metadata" -> request.metadata(value);
                case "actor" -> request.actor(value);
                case "task", "object" -> request;
                default -> throw new AssertionError("unknown option " + option);
            };
        }
        return words[3].equals("0") ? request : request.ttl(millis(words[3]));
    }

    private void lock(Lock target, Duration wait) throws InterruptedException {
        if (wait == null) {
            target.lock();
        } else if (!target.tryLock(wait.toMillis(), MILLISECONDS)) {
            report("busy", "");
            return;
        }
        release = target::unlock;
        lookup = target instanceof ClusterLock plain ? plain::held : ((ReentrantClusterLock) target)::held;
        onHeld(lookup.get());
    }

    private void reportToken() {
        report("token", lookup.get().token());
    }

    /** A block that throws after a stop keeps its lock. This work leaves nothing running, so it can be released. */
    private void runAndRelease(LockRequest request) throws IOException, InterruptedException {
        try {
            request.run(this::work);
        } catch (LockLostException lost) {
            if (lock != null) {
                lock.close();
            }
            throw lost;
        }
    }

    private void work(HeldLock held) throws IOException {
        onHeld(held);
        if (finish.join().equals("throw")) {
            throw new IOException("the work failed");
        }
    }

    private void onHeld(HeldLock held) {
        lock = held;
        release = release == null ? held::close : release;
        report(
                "held",
                held.token() + held.slots().stream().map(slot -> " " + slot).collect(joining()));
        reportLoss();
    }

    private void reportLoss() {
        lock.onLoss(loss -> report(loss.reason() == Loss.Reason.RELEASED ? "stopping" : "lost", loss));
    }

    private void read(Locks locks, String command, String subject) {
        switch (command) {
            case "get" -> report("result", Results.toJson(locks.get(subject)));
            case "list" ->
                report(
                        "result",
                        locks.list(subject).stream()
                                .map(info -> Results.quote(info.name()))
                                .toList());
            case "watch" -> follow(locks.watch(subject), Results::describe);
            case "watch-prefix" -> follow(locks.watchPrefix(subject), Results::describe);
            case "watch-leader" -> follow(locks.watchLeader(subject), Results::describe);
            default -> throw new AssertionError("unknown command " + command);
        }
    }

    private <T> void follow(Watch<T> watch, Function<T, String> describe) {
        cancel = watch::close;
        report("started", "");
        watch.forEach(item -> report(describe.apply(item), ""));
        report("ended", "");
    }

    /** Runs an action on a new thread, which {@code cancel} interrupts. */
    Thread spawn(Action action) {
        var thread = newThread(() -> reportErrors(action));
        cancel = thread::interrupt;
        thread.start();
        return thread;
    }

    /** Reports how an action that releases the lock has ended. */
    private void reportResult(String event, Action action) {
        try {
            action.run();
            report(event, "ok");
        } catch (Exception error) {
            if (lock == null) {
                report(kindOf(error), error);
            } else {
                report(
                        event,
                        error instanceof IOException ? "threw" : error instanceof LockLostException ? "lost" : error);
            }
        }
    }

    void reportErrors(Action action) {
        try {
            action.run();
        } catch (Exception error) {
            report(kindOf(error), error);
        }
    }

    private static String kindOf(Throwable error) {
        return switch (error) {
            case LockNotAcquiredException _ -> error.getMessage().contains("would deadlock") ? "deadlock" : "busy";
            case LockLostException lost -> lost.loss().reason() == Loss.Reason.RELEASED ? "closed" : "lost";
            case InterruptedException _ -> "cancelled";
            case IllegalStateException _ when error.getMessage().contains("is closed") -> "closed";
            case ClusterUnavailableException _ -> "unavailable";
            case RequestRejectedException _ -> "rejected";
            case null, default -> "error";
        };
    }

    void report(String event, Object text) {
        Driver.report(name, event, text);
    }

    private static Duration millis(String text) {
        return Duration.ofMillis(Long.parseLong(text));
    }

    private static Thread newThread(Runnable task) {
        var thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    }
}
