package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.List;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.StandardConstants;
import javax.net.ssl.TrustManagerFactory;

/** Sets up TLS, and verifies the certificates of nodes. */
public final class Tls {
    /** The dNSName type of a subject alternative name (RFC 5280). */
    private static final Integer DNS_NAME = 2;
    /** The UTF-8 byte order mark, as ISO 8859-1 decodes it. */
    private static final String BYTE_ORDER_MARK = "\u00ef\u00bb\u00bf";

    private Tls() {}

    /** Returns a socket factory that trusts only the certificates in {@code caFile}. */
    public static SSLSocketFactory socketFactoryTrusting(Path caFile) {
        try {
            // CertificateFactory reads both PEM and DER, but skips a PEM block that follows a byte order mark.
            // Concatenated files have one before each block. ISO 8859-1 preserves all other bytes.
            var content =
                    new String(CredentialFile.read(caFile), ISO_8859_1).replace(BYTE_ORDER_MARK + "-----", "-----");
            var bytes = new ByteArrayInputStream(content.getBytes(ISO_8859_1));
            var store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            var certificates = CertificateFactory.getInstance("X.509");
            for (var certificate : certificates.generateCertificates(bytes)) {
                store.setCertificateEntry("ca-" + store.size(), certificate);
            }
            if (store.size() == 0) {
                throw new IllegalArgumentException(caFile + " contains no certificate");
            }
            var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(store);
            var context = SSLContext.getInstance("TLS");
            context.init(null, trust.getTrustManagers(), null);
            return context.getSocketFactory();
        } catch (CredentialFile.TooLargeException tooLarge) {
            throw new IllegalArgumentException(caFile + " " + tooLarge.getMessage(), tooLarge);
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalArgumentException(
                    "cannot read the certificate in " + caFile + ", which must be DER, or PEM in UTF-8: " + error,
                    error);
        }
    }

    /**
     * Performs the TLS handshake. A node issues its certificate for the SNI name. The JDK omits SNI for names without a
     * dot, and neither sends nor verifies names with an underscore, so this method handles both cases.
     */
    static Socket handshake(Socket tcp, NodeAddress address) throws IOException {
        var name = address.host().replaceFirst("\\.$", "");
        boolean isIp = name.contains(":") || name.matches("[\\d.]+");
        boolean isVerifiedByJdk = isIp || isStandardName(name);
        var socket = (SSLSocket) address.tls().createSocket(tcp, name, address.port(), true);
        var parameters = socket.getSSLParameters();
        if (isVerifiedByJdk) {
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
        }
        if (!isIp) {
            parameters.setServerNames(List.of(isVerifiedByJdk ? new SNIHostName(name) : new UnvalidatedHostName(name)));
        }
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        if (!isVerifiedByJdk) {
            try {
                verifyName((X509Certificate) socket.getSession().getPeerCertificates()[0], name);
            } catch (CertificateException invalid) {
                throw new SSLException(invalid);
            }
        }
        return socket;
    }

    private static boolean isStandardName(String name) {
        try {
            new SNIHostName(name);
            return true;
        } catch (IllegalArgumentException rejected) {
            return false;
        }
    }

    /** The JDK's own check rejects a Docker Compose name such as {@code shop_locks_1} as an illegal domain name. */
    static void verifyName(X509Certificate certificate, String name) throws CertificateException {
        int dot = name.indexOf('.');
        var wildcard = dot > 0 && dot < name.lastIndexOf('.') ? "*" + name.substring(dot) : name;
        var alternatives = certificate.getSubjectAlternativeNames();
        for (var alternative : alternatives == null ? List.<List<?>>of() : alternatives) {
            if (DNS_NAME.equals(alternative.get(0))
                    && alternative.get(1) instanceof String listed
                    && (listed.equalsIgnoreCase(name) || listed.equalsIgnoreCase(wildcard))) {
                return;
            }
        }
        throw new CertificateException("it is not valid for the name " + name);
    }

    private static final class UnvalidatedHostName extends SNIServerName {
        UnvalidatedHostName(String name) {
            super(StandardConstants.SNI_HOST_NAME, name.getBytes(US_ASCII));
        }
    }
}
