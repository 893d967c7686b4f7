package leasehold.client.internal.connection;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayInputStream;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.concurrent.FutureTask;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Tests the verification of host names, and that a token needs TLS. */
@Timeout(60)
class TlsTest {
    @TempDir
    Path directory;

    /** Connects to a local server, regardless of {@code name}. Returns the error, if any. */
    private String handshake(String name) throws Exception {
        var certificate = directory.resolve("ca.der");
        var factory = serverContext(certificate).getServerSocketFactory();
        var connection = new TcpConnection();
        try (var server = factory.createServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            new Thread(new FutureTask<>(() -> {
                        try (var socket = server.accept()) {
                            return socket.getInputStream().read();
                        }
                    }))
                    .start();
            var tls = Tls.socketFactoryTrusting(certificate);
            connection.connect(new NodeAddress(name, server.getLocalPort(), "", tls), "127.0.0.1");
            return "";
        } catch (SSLException error) {
            return Failure.of(name, error).message();
        } finally {
            connection.close();
        }
    }

    @Test
    void certificateMustMatchHostName() throws Exception {
        assertEquals("", handshake("LOCKS."));
        for (var name : List.of("other", "127.0.0.1")) {
            assertTrue(handshake(name).startsWith("invalid certificate: "), name);
        }
        // The JDK's TLS server rejects underscores in SNI, so verify these names without a handshake.
        var parsed = (X509Certificate) CertificateFactory.getInstance("X.509")
                .generateCertificate(new ByteArrayInputStream(Files.readAllBytes(directory.resolve("ca.der"))));
        Tls.verifyName(parsed, "SHOP_locks_1");
        Tls.verifyName(parsed, "a_b.example.test");
        for (var name : List.of("shop_locks_2", "a.b_c.example.test")) {
            assertThrows(CertificateException.class, () -> Tls.verifyName(parsed, name), name);
        }
    }

    @Test
    void endlessFileIsRejected() {
        var endless = Path.of("/dev/zero");
        var problem = "/dev/zero is larger than 16 MiB: check that this is the right file";
        var rejection = assertThrows(IllegalArgumentException.class, () -> Tls.socketFactoryTrusting(endless));
        assertEquals(problem, rejection.getMessage());
        assertEquals("the token file " + problem, AccessToken.fromFile(endless).error());
    }

    @Test
    void tokenWrittenAfterStartupIsNotSentInPlaintext() throws Exception {
        var file = Files.writeString(directory.resolve("token"), "");
        var nodes = NodeAddress.parseList("remote", null);
        var cluster = new Cluster(nodes, AccessToken.fromFile(file), new EventLoop(new Clock()), null, () -> {});
        Files.writeString(file, "lht_1");
        assertEquals("", cluster.current().host.token.get());
    }

    /**
     * Loads the server's TLS context, and writes its certificate to {@code file}. The keystore was created with
     * {@code openssl req -x509} and {@code openssl pkcs12 -export}, because keytool rejects underscores.
     */
    private static SSLContext serverContext(Path file) throws Exception {
        var keys = KeyStore.getInstance("PKCS12");
        try (var store = TlsTest.class.getResourceAsStream("/leasehold/client/names.p12")) {
            keys.load(store, "secret".toCharArray());
        }
        Files.write(file, keys.getCertificate("node").getEncoded());
        var managers = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        managers.init(keys, "secret".toCharArray());
        var context = SSLContext.getInstance("TLS");
        context.init(managers.getKeyManagers(), null, null);
        return context;
    }
}
