package leasehold.client.internal.hold;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import leasehold.client.internal.connection.AccessToken;
import leasehold.client.internal.connection.NodeAddress;

/** The configuration shared by all locks of a client. */
public record Settings(
        List<NodeAddress> nodes,
        AccessToken token,
        String namespace,
        String owner,
        Duration ttl,
        Duration shutdownGrace) {
    static final Duration TTL_MIN = Duration.ofMillis(100);

    public Settings {
        if (nodes.isEmpty()) {
            throw new IllegalArgumentException(
                    "no node address: pass one, such as 10.0.0.1:7402, or set LEASEHOLD_HTTP");
        }
        for (var node : nodes) {
            if (!node.isSafeForToken() && !token.get().isEmpty()) {
                throw new IllegalArgumentException("the access token would be sent to " + node
                        + " in plaintext: use https://, or set tlsCa or LEASEHOLD_TLS_CA "
                        + "to a file with the output of `leasehold secret ca`");
            }
        }
    }

    /** The cluster enforces the maximum, which is its setting {@code ttl-max}. */
    public static Duration validateTtl(Duration ttl) {
        if (ttl.compareTo(TTL_MIN) < 0) {
            throw new IllegalArgumentException("the TTL must be at least 100 ms, not " + ttl);
        }
        return ttl;
    }

    /**
     * Reads an environment variable, stripping the quotes and whitespace that env files may leave around it. Returns an
     * empty string if it is not set.
     */
    public static String readVariable(Map<String, String> environment, String name) {
        return environment
                .getOrDefault(name, "")
                .strip()
                .replaceAll("^[\"']|[\"']$", "")
                .strip();
    }

    /** Returns the access token configured in the environment, or {@link AccessToken#NONE}. */
    public static AccessToken readToken(Map<String, String> environment) {
        var file = readVariable(environment, "LEASEHOLD_TOKEN_FILE");
        if (!file.isEmpty()) {
            return AccessToken.fromFile(Path.of(file));
        }
        var token = readVariable(environment, "LEASEHOLD_TOKEN");
        // `leasehold lock` passes a fencing token to its child process in the same variable.
        return token.startsWith("lht_") ? AccessToken.fromString(token) : AccessToken.NONE;
    }

    /** Returns {@code user@host:pid}. */
    public static String defaultOwner(Map<String, String> environment) {
        return System.getProperty("user.name") + "@" + hostName(environment) + ":"
                + ProcessHandle.current().pid();
    }

    private static String hostName(Map<String, String> environment) {
        try { // Avoid a DNS lookup, which may be slow.
            return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
        } catch (IOException notLinux) {
            // Fall back to the environment, then to DNS.
        }
        var name = environment.getOrDefault("COMPUTERNAME", environment.getOrDefault("HOSTNAME", ""));
        try {
            return name.isEmpty() ? InetAddress.getLocalHost().getHostName() : name;
        } catch (UnknownHostException unresolved) {
            return "localhost";
        }
    }
}
