import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/** What must be so. */
final class Check {
    private Check() {}

    static void that(boolean so, String otherwise) {
        if (!so) {
            throw new AssertionError(otherwise);
        }
    }

    static void equal(long expected, long value, String what) {
        that(value == expected, what + " is " + value + ", expected " + expected);
    }

    static void within(long low, long value, long high) {
        that(low < value && value <= high, value + " is not in (" + low + ", " + high + "]");
    }

    /** The error that this ends with. */
    static <E extends Exception> E fails(Class<E> kind, Callable<?> action) {
        try {
            action.call();
        } catch (Exception error) {
            if (kind.isInstance(error)) {
                return kind.cast(error);
            }
            throw new AssertionError(kind.getSimpleName() + " was expected", error);
        }
        throw new AssertionError(kind.getSimpleName() + " was expected");
    }

    /** Prints a line if the action throws the error of a node. */
    static void rejected(String library, Callable<?> action) {
        Throwable cause = fails(RuntimeException.class, action);
        while (cause.getCause() != null) {
            cause = cause.getCause();
        }
        that(cause.getMessage().startsWith("LEASEHOLD "), cause.toString());
        System.out.println(library + " threw the error");
    }

    /** Runs each check in its own thread, and reports every failure. */
    static void concurrently(List<Callable<Void>> all) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        List<Future<Void>> running = all.stream().map(threads::submit).toList();
        int errors = 0;
        for (Future<Void> one : running) {
            try {
                one.get();
            } catch (ExecutionException error) {
                error.getCause().printStackTrace();
                errors++;
            }
        }
        that(errors == 0, errors + " behaviours are not as on Redis");
    }
}
