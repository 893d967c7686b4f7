package leasehold.client;

import java.util.regex.Pattern;
import javax.net.ssl.SSLSocketFactory;

/**
 * Where the HTTP port of a node is.
 *
 * @param tls null for plaintext
 */
record NodeAddress(String host, int port, SSLSocketFactory tls) {
    static final int PORT = 7402;

    private static final Pattern ADDRESS =
            Pattern.compile("(?:(https?)://)?(\\[[0-9A-Fa-f:.]+]|[\\w.-]+)(?::(\\d{1,5}))?/?");

    /** Reads {@code HOST:PORT}, also with a scheme. Without one, TLS is used if the certificate to trust was named. */
    static NodeAddress parse(String text, SSLSocketFactory given) {
        var parts = ADDRESS.matcher(text.strip());
        if (!parts.matches()) { // The text is not repeated, because it may have a password in it.
            throw new IllegalArgumentException(
                    "invalid node address: expected HOST:PORT, http://HOST:PORT or https://HOST:PORT");
        }
        var scheme = parts.group(1);
        var host = parts.group(2).replaceAll("[\\[\\]]", "");
        if (scheme == null && parts.group(3) == null) {
            throw new IllegalArgumentException(host + " has no port: use " + parts.group(2) + ":" + PORT);
        }
        boolean isEncrypted = scheme == null ? given != null : scheme.equals("https");
        int port = parts.group(3) != null ? Integer.parseInt(parts.group(3)) : isEncrypted ? 443 : 80;
        if (port < 1 || port > 65_535) {
            throw new IllegalArgumentException(port + " is not a valid port");
        }
        var tls = given != null ? given : (SSLSocketFactory) SSLSocketFactory.getDefault();
        return new NodeAddress(host, port, isEncrypted ? tls : null);
    }

    /** Whether what is sent there stays on this machine. */
    boolean isLocal() {
        return host.equals("localhost") || host.matches("127(\\.\\d+){3}") || host.matches("[0:]*:0*1");
    }

    String authority() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }

    @Override
    public String toString() {
        return (tls == null ? "http://" : "https://") + authority();
    }
}
