package leasehold.client;

import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLException;

/** Turns connection failures into actionable error messages. */
final class ErrorMessages {
    static final String CLOSED = "connection closed without a response";
    static final String NO_THREAD = "this JVM cannot start a thread or is out of memory";

    private ErrorMessages() {}

    static String describe(Throwable error) {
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
