package leasehold.client;

import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLException;

/** What is wrong with a node, and what to do about it. */
final class Problems {
    static final String CLOSED = "connection closed without a response";
    static final String NO_THREAD = "this JVM cannot start a thread or is out of memory";

    private Problems() {}

    static String describe(Throwable problem) {
        if (problem instanceof ConnectException) {
            return "connection refused: is the node running? Set LEASEHOLD_HTTP to use another. The HTTP port is "
                    + NodeAddress.PORT + " by default";
        }
        if (problem instanceof SocketTimeoutException) {
            return "connection timed out";
        }
        if (problem instanceof OutOfMemoryError) {
            return NO_THREAD;
        }
        if (cause(problem, CertPathBuilderException.class) != null) {
            return "untrusted certificate: set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`";
        }
        var invalid = cause(problem, CertificateException.class);
        if (invalid != null) {
            return "invalid certificate: " + invalid.getMessage();
        }
        if (problem instanceof SSLException) {
            return "TLS failed: " + problem.getMessage();
        }
        return problem.getMessage() == null ? problem.toString() : problem.getMessage();
    }

    private static Throwable cause(Throwable problem, Class<? extends Throwable> kind) {
        return problem == null || kind.isInstance(problem) ? problem : cause(problem.getCause(), kind);
    }
}
