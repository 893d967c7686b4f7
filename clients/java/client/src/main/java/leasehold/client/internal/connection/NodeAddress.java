package leasehold.client.internal.connection;

import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import javax.net.ssl.SSLSocketFactory;

/**
 * The address of a node's HTTP port.
 *
 * @param prefix the path before {@code /v1}, without a trailing slash
 * @param tls null for plaintext
 */
public record NodeAddress(String host, int port, String prefix, SSLSocketFactory tls) {
    static final int DEFAULT_PORT = 7402;

    private static final Pattern ENTRY_PATTERN =
            Pattern.compile("(?:([^:/]*)://)?(\\[[0-9A-Fa-f:.]+]|[\\w.-]+)(?::([^:/]*))?(/[!-~]*)?");

    /**
     * Parses a list of {@code [http://|https://]HOST[:PORT][/PREFIX]}. An entry without a scheme uses TLS if
     * {@code tls} is not null. Error messages do not quote the list, because it may contain a password.
     */
    public static List<NodeAddress> parseList(String list, SSLSocketFactory tls) {
        if (list.contains("@")) { // Checked first, because a password may contain a separator.
            throw new IllegalArgumentException("invalid node address: a user name or password is not supported:"
                    + " remove it, and set LEASEHOLD_TOKEN_FILE to authenticate");
        }
        var addresses = new ArrayList<NodeAddress>();
        for (var quoted : list.split("[,;\\s\\h\\v]+")) {
            var entry = quoted.replaceAll("^[\"']+|[\"']+$", "").strip();
            if (!entry.isEmpty()) {
                addresses.add(parse(entry, addresses.size() + 1, tls));
            }
        }
        return addresses;
    }

    private static NodeAddress parse(String entry, int position, SSLSocketFactory customTls) {
        if (entry.contains("?") || entry.contains("#")) {
            throw invalid(position, entry.contains("?") ? "a query is not supported" : "a fragment is not supported");
        }
        var parts = ENTRY_PATTERN.matcher(entry);
        if (!parts.matches()) {
            throw invalid(position, "the host or prefix is malformed (an IPv6 address needs brackets)");
        }
        var scheme = parts.group(1);
        if (scheme != null && !scheme.matches("(?i)https?")) {
            throw invalid(position, "the scheme must be http or https");
        }
        boolean isEncrypted = scheme == null ? customTls != null : scheme.equalsIgnoreCase("https");
        int port = scheme == null ? DEFAULT_PORT : isEncrypted ? 443 : 80;
        if (parts.group(3) != null) {
            port = parts.group(3).matches("\\d{1,5}") ? Integer.parseInt(parts.group(3)) : 0;
        }
        if (port < 1 || port > 65_535) {
            throw invalid(position, "the port must be between 1 and 65535");
        }
        var tls =
                !isEncrypted ? null : customTls != null ? customTls : (SSLSocketFactory) SSLSocketFactory.getDefault();
        var prefix = parts.group(4) == null ? "" : parts.group(4).replaceFirst("/+$", "");
        return new NodeAddress(parts.group(2).replaceAll("[\\[\\]]", ""), port, prefix, tls);
    }

    private static IllegalArgumentException invalid(int position, String detail) {
        return new IllegalArgumentException("invalid node address (entry " + position + "): " + detail
                + ": use [http://|https://]HOST[:PORT][/PREFIX]");
    }

    /** Returns whether requests are encrypted or go to a loopback address. */
    public boolean isSafeForToken() {
        return tls != null
                || host.equalsIgnoreCase("localhost")
                || host.matches("127(\\.\\d+){3}")
                || host.matches("[0:]*:0*1");
    }

    String authority() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }

    @Override
    public String toString() {
        return (tls == null ? "http://" : "https://") + authority() + prefix;
    }
}
