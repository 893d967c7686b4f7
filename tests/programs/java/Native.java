import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Looks up a lock in the native API with the `leasehold` command. Unavailable with a real Redis. */
final class Native {
    static final String BINARY = System.getenv("LEASEHOLD_BIN");

    private static final long ANSWER_S_MAX = 20;
    private static final Pattern HOLDER = Pattern.compile("\"holders\":\\[(\\{[^}]*})");

    private Native() {}

    /** The first holder of a lock, as the JSON that it was shown in; null when nobody holds it, or nobody can say. */
    static String holder(String lock) throws IOException, InterruptedException {
        if (BINARY == null) {
            return null;
        }
        // The endpoints and the namespace are in the environment.
        Process get = new ProcessBuilder(BINARY, "get", lock, "-o", "json")
            .redirectError(ProcessBuilder.Redirect.DISCARD).start();
        String answer = new String(get.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (!get.waitFor(ANSWER_S_MAX, TimeUnit.SECONDS) || get.exitValue() != 0) {
            get.destroyForcibly();
            return null;
        }
        Matcher holder = HOLDER.matcher(answer);
        return holder.find() ? holder.group(1) : null;
    }

    static void holds(String lock, String owner) throws IOException, InterruptedException {
        if (BINARY != null) {
            String holder = holder(lock);
            Check.that(holder != null && holder.contains("\"owner\":\"" + owner + "\""),
                "the native API shows " + holder + ", not " + owner);
        }
    }

    /** CLOCK_MONOTONIC, in nanoseconds: one clock for all processes of a machine. */
    static long now() {
        return System.nanoTime();
    }
}
