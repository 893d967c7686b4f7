import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import leasehold.client.ClusterUnavailableException;
import leasehold.client.HeldLock;
import leasehold.client.LeaseholdException;
import leasehold.client.LockRequest;
import leasehold.client.Locks;
import leasehold.client.RequestRejectedException;

/** The Java driver of the transport suite. ../../README.md has the protocol. */
final class Driver {
    private final PrintStream out = new PrintStream(System.out, true, UTF_8);
    private final Map<String, HeldLock> handles = new ConcurrentHashMap<>();
    final ExecutorService tasks = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    });
    private String nodes;
    Locks locks;

    public static void main(String[] arguments) throws IOException, ReflectiveOperationException {
        var driver = new Driver();
        var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        driver.report("driver", "ready", "");
        for (var line = lines.readLine(); line != null; line = lines.readLine()) {
            var words = line.split(" ", 2);
            driver.execute(words[0], words[words.length - 1]);
        }
    }

    private void execute(String command, String rest) throws ReflectiveOperationException {
        switch (command) {
            case "nodes" -> {
                nodes = rest;
                locks = null;
            }
            case "acquire" -> {
                var words = rest.split(" ");
                acquire(words[0], words[1], Duration.ofMillis(Long.parseLong(words[2])), words[3]);
            }
            case "check" -> report(rest, handles.get(rest).isHeld() ? "valid" : "invalid", "");
            case "release" -> close(handles.get(rest)::close, rest, "released");
            case "background" -> {
                // The driver must also compile with released clients, which lack this method.
                HeldLock.class.getMethod("releaseInBackground").invoke(handles.get(rest));
                report(rest, "returned", "");
            }
            case "watch" -> {
                var start = Class.forName("Watches").getDeclaredMethod("start", Driver.class, String.class);
                start.invoke(null, this, rest);
            }
            case "close" -> close(locks::close, "driver", "closed");
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
    }

    private void acquire(String handle, String name, Duration ttl, String wait) {
        try {
            if (locks == null) {
                locks = nodes == null
                        ? Locks.fromEnvironment()
                        : Locks.builder().nodes(nodes).build();
            }
            var request = locks.exclusive(name).ttl(ttl);
            if (wait.equals("forever")) {
                request.acquireAsync().whenComplete((lock, problem) -> {
                    if (problem == null) {
                        held(handle, lock);
                    } else {
                        failed(handle, problem instanceof CompletionException ? problem.getCause() : problem);
                    }
                });
            } else {
                tasks.execute(() -> tryAcquire(handle, request, wait));
            }
        } catch (RuntimeException problem) {
            failed(handle, problem);
        }
    }

    private void tryAcquire(String handle, LockRequest request, String wait) {
        try {
            var attempt = switch (wait) {
                case "0" -> request.tryAcquire();
                case "longest" -> request.tryAcquire(ChronoUnit.FOREVER.getDuration());
                default -> request.tryAcquire(Duration.ofMillis(Long.parseLong(wait)));
            };
            if (attempt.isAcquired()) {
                held(handle, attempt.lock());
            } else {
                report(handle, "busy", attempt);
            }
        } catch (InterruptedException | RuntimeException problem) {
            failed(handle, problem);
        }
    }

    private void close(Runnable action, String handle, String event) {
        tasks.execute(() -> {
            try {
                action.run();
                report(handle, event, "");
            } catch (LeaseholdException problem) {
                report(handle, event, problem);
            }
        });
    }

    private void held(String handle, HeldLock lock) {
        handles.put(handle, lock);
        report(handle, "held", lock.token());
        lock.onLoss(loss -> report(handle, "lost", loss));
    }

    private void failed(String handle, Throwable problem) {
        if (problem instanceof ClusterUnavailableException) {
            report(handle, "unavailable", problem);
        } else {
            report(handle, problem instanceof RequestRejectedException ? "rejected" : "error", problem);
        }
    }

    void report(String handle, String event, Object text) {
        out.println((handle + " " + event + " " + text).replace('\n', ' '));
    }
}
