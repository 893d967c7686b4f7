package leasehold.client;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Runs a node for a test class: the binary in {@code LEASEHOLD_BIN}, or else the checkout's debug build. */
public final class RealNode implements BeforeAllCallback, AfterAllCallback {
    private static final Pattern STARTED = Pattern.compile("node started .* client=(\\S+) .* http=(\\S+) ");
    private static final Pattern EXIT_STATUS = Pattern.compile("\"exit_status\":(\\d+)");

    private final String binary = System.getenv().getOrDefault("LEASEHOLD_BIN", "../../../target/debug/leasehold");
    private Path directory;
    private Process process;
    private String grpc;
    private String http;

    @Override
    public void beforeAll(ExtensionContext context) throws Exception {
        if (System.getenv("LEASEHOLD_BIN") == null && !Files.isExecutable(Path.of(binary))) {
            var message =
                    "SKIPPED: " + context.getDisplayName() + " needs a node: run `cargo build`, or set LEASEHOLD_BIN";
            System.err.println(message);
            Assumptions.abort(message);
        }
        directory = Files.createTempDirectory("leasehold");
        var command = List.of(
                binary,
                "serve",
                "--data-dir=" + directory.resolve("data"),
                "--listen=127.0.0.1:0",
                "--peer-listen=127.0.0.1:0",
                "--http-listen=127.0.0.1:0");
        process = start(command);
        Conditions.waitUntil(() -> STARTED.matcher(log()).find() || !process.isAlive());
        var started = STARTED.matcher(log());
        if (!started.find()) {
            throw new AssertionError("the node did not start: " + log());
        }
        grpc = started.group(1);
        http = started.group(2);
        try (var locks = builder().build()) {
            locks.acquire("ready").close();
        } catch (ClusterUnavailableException unavailable) {
            throw new AssertionError("the node is not ready: " + log(), unavailable);
        }
    }

    @Override
    public void afterAll(ExtensionContext context) throws Exception {
        if (process != null) {
            process.destroyForcibly().waitFor();
            try (var paths = Files.walk(directory)) {
                for (var path : paths.sorted(Comparator.reverseOrder()).toList()) {
                    Files.delete(path);
                }
            }
        }
    }

    public String address() {
        return http;
    }

    public Locks.Builder builder() {
        return new Locks.Builder(Map.of()).nodes(http);
    }

    public void forceRelease(String name, long token, String note) throws Exception {
        start(List.of(binary, "force-release", "--endpoints=" + grpc, "--reason=" + note, name, Long.toString(token)))
                .waitFor();
    }

    /** Waits for the release of a lock that has had one holder, and returns the exit status in its history, if any. */
    public Integer awaitExitStatus(String name) throws InterruptedException {
        Conditions.waitUntil(() -> history(name).contains("\"reason\":\"released\""));
        var status = EXIT_STATUS.matcher(history(name));
        return status.find() ? Integer.valueOf(status.group(1)) : null;
    }

    String history(String name) {
        return history("default", name);
    }

    String history(String namespace, String name) {
        try {
            var connection =
                    URI.create("http://" + http + "/v1/history").toURL().openConnection(Proxy.NO_PROXY);
            connection.setDoOutput(true);
            connection.setRequestProperty("Content-Type", "application/json");
            var request = "{\"namespace\":\"" + namespace + "\",\"name\":\"" + name + "\"}";
            connection.getOutputStream().write(request.getBytes(StandardCharsets.UTF_8));
            try (var body = connection.getInputStream()) {
                return new String(body.readAllBytes(), StandardCharsets.UTF_8);
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private String log() {
        try {
            return Files.readString(directory.resolve("log"));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private Process start(List<String> command) throws IOException {
        var builder = new ProcessBuilder(command)
                .redirectErrorStream(true)
                .redirectOutput(ProcessBuilder.Redirect.appendTo(
                        directory.resolve("log").toFile()));
        builder.environment().keySet().removeIf(name -> name.startsWith("LEASEHOLD_"));
        return builder.start();
    }
}
