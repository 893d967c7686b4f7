package leasehold.client.internal.connection;

import java.net.ConnectException;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLException;

/**
 * Describes a failed request for an error message.
 *
 * @param host the configured URL
 * @param status the HTTP status, or 0 if the failure is not a response
 */
public record Failure(String host, String message, Severity severity, int status) {
    /** From least to most informative. */
    public enum Severity {
        NO_CONNECTION,
        NO_RESPONSE,
        BAD_RESPONSE
    }

    public static final Failure NONE = new Failure("", "", Severity.NO_CONNECTION);

    static final String CLOSED = "connection closed without a response";
    static final String NO_THREAD = "this JVM cannot start a thread or is out of memory";
    static final String MALFORMED = "malformed WebSocket message";

    Failure(String host, String message, Severity severity) {
        this(host, message, severity, 0);
    }

    /** For common mistakes, the message suggests a fix. */
    static Failure of(String host, Throwable error) {
        boolean isBadResponse =
                error instanceof ProtocolException || findCause(error, CertificateException.class) != null;
        return new Failure(host, describe(error), isBadResponse ? Severity.BAD_RESPONSE : Severity.NO_CONNECTION);
    }

    /** Returns the more informative of the two failures, or else the newer one. */
    public Failure merge(Failure newer) {
        return newer.severity.compareTo(severity) >= 0 ? newer : this;
    }

    /** Returns an empty string for {@link #NONE}. */
    @Override
    public String toString() {
        if (hasDoubledPrefix()) {
            return host + ": HTTP 404: remove /v1 from the address, because the client adds it";
        }
        return message.isEmpty() ? "" : host + ": " + message;
    }

    boolean hasDoubledPrefix() {
        return host.endsWith("/v1") && status == 404;
    }

    private static String describe(Throwable error) {
        if (error instanceof ConnectException) {
            return "connection refused: is the node running? Set LEASEHOLD_HTTP to use another. The HTTP port is "
                    + NodeAddress.DEFAULT_PORT + " by default";
        }
        if (error instanceof SocketTimeoutException) {
            return "connection timed out";
        }
        if (error instanceof OutOfMemoryError) {
            return NO_THREAD;
        }
        if (findCause(error, CertPathBuilderException.class) != null) {
            return "untrusted certificate: set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`";
        }
        var invalid = findCause(error, CertificateException.class);
        if (invalid != null) {
            return "invalid certificate: " + invalid.getMessage();
        }
        if (error instanceof SSLException) {
            return "TLS failed: " + error.getMessage();
        }
        return error.getMessage() == null ? error.toString() : error.getMessage();
    }

    private static Throwable findCause(Throwable error, Class<? extends Throwable> type) {
        return error == null || type.isInstance(error) ? error : findCause(error.getCause(), type);
    }
}
