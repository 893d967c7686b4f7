package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Tests HTTP framing and TLS on a single connection. */
@Timeout(60)
class TcpConnectionTest {
    private record Response(int status, String body, boolean isReusable) {}

    /** Sends a request to the loopback address, regardless of the host name in {@code text}. */
    private static Response post(String text, SSLSocketFactory tls) throws IOException {
        var address = NodeAddress.parseList(text, tls).get(0);
        var connection = new TcpConnection();
        try {
            connection.connect(address, InetAddress.getLoopbackAddress());
            connection.write(HttpHead.encodeRequest("POST", address, "/v1/release", "", "Content-Length: 2"));
            connection.write("{}".getBytes(StandardCharsets.UTF_8));
            var head = HttpHead.read(connection.in());
            return new Response(head.status(), head.readBody(connection.in()), head.isReusable());
        } finally {
            connection.close();
        }
    }

    private static String errorMessage(String address, SSLSocketFactory tls) {
        return ErrorMessages.describe(assertThrows(IOException.class, () -> post(address, tls)));
    }

    @Test
    void parsesAllResponseFramings() throws Exception {
        var start = "HTTP/1.1 200 OK\r\n";
        var reusable = new Response(200, "{}", true);
        var responses = Map.of(
                start + "Transfer-Encoding: chunked\r\n\r\n1\t;x=y\r\n{\r\n1\r\n}\r\n0\r\nX: y\r\n\r\n",
                reusable,
                start + "Content-Length: x\r\nTRANSFER-ENCODING:\r\n Chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
                reusable,
                "HTTP/1.1 100 Continue\r\n\r\n" + start + "content-length: 2\r\n\r\n{}",
                reusable,
                "\r\nHTTP/1.1 200\nContent-Length: 2, 2\n\n{}",
                reusable,
                "HTTP/1.1 204 No Content\r\n\r\n",
                new Response(204, "", true),
                start + "\r\n{}",
                new Response(200, "{}", false),
                "HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}",
                new Response(200, "{}", false));
        for (var response : responses.entrySet()) {
            try (var server = new FixedResponseServer(response.getKey())) {
                assertEquals(response.getValue(), post(server.address(), null), response.getKey());
            }
        }
    }

    @Test
    void invalidResponsesProduceDescriptiveErrors() throws Exception {
        var responses = Map.of(
                "\0\0\6\4\0\0\0\0\0\r\n\r\n", "the response is not HTTP/1.1",
                "", "connection closed without a response",
                "HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n", "the response has an invalid length: 99999999");
        for (var response : responses.entrySet()) {
            try (var server = new FixedResponseServer(response.getKey())) {
                assertEquals(response.getValue(), errorMessage(server.address(), null));
            }
        }
    }

    @Test
    void nodeCertificateIsVerifiedAgainstClusterCa(@TempDir Path directory) throws Exception {
        var certificate = directory.resolve("ca.pem");
        try (var cluster = new FakeCluster(1, serverContext("node.p12", certificate))) {
            // Warm up TLS: the first handshake in a JVM can exceed a hold's response timeout.
            assertEquals(
                    200,
                    post(cluster.addresses()[0], Tls.socketFactoryTrusting(certificate))
                            .status());
            var locks = new Locks.Builder(Map.of("LEASEHOLD_TLS_CA", certificate.toString()))
                    .nodes(cluster.addresses())
                    .build();
            locks.acquire("orders").close();
            assertEquals(
                    "untrusted certificate: set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`",
                    errorMessage("https://" + cluster.addresses()[0], null));
        }
        try (var other = new FakeCluster(1, serverContext("elsewhere.p12", certificate))) {
            assertEquals(
                    "invalid certificate: No subject alternative names matching IP address 127.0.0.1 found",
                    errorMessage(other.addresses()[0], Tls.socketFactoryTrusting(certificate)));
        }
    }

    @Test
    void nonStandardHostNamesAreVerified(@TempDir Path directory) throws Exception {
        var certificate = directory.resolve("ca.pem");
        try (var cluster = new FakeCluster(1, serverContext("names.p12", certificate))) {
            var tls = Tls.socketFactoryTrusting(certificate);
            var port = ":" + cluster.nodes.get(0).port.number();
            for (var name : List.of("locks", "LOCKS.", "a.example.test.")) {
                assertEquals(200, post(name + port, tls).status(), name);
            }
            assertTrue(errorMessage("other" + port, tls).startsWith("invalid certificate: "));
        }
        // The JDK's TLS server rejects underscores in SNI, so verify these names without a handshake.
        var parsed = (X509Certificate) CertificateFactory.getInstance("X.509")
                .generateCertificate(new ByteArrayInputStream(Files.readAllBytes(certificate)));
        Tls.verifyName(parsed, "SHOP_locks_1");
        Tls.verifyName(parsed, "a_b.example.test");
        for (var name : List.of("shop_locks_2", "a.b_c.example.test")) {
            assertThrows(CertificateException.class, () -> Tls.verifyName(parsed, name), name);
        }
    }

    @Test
    void caFilesAreReadInEveryEncoding(@TempDir Path directory) throws Exception {
        var file = directory.resolve("ca.pem");
        serverContext("node.p12", file);
        var pem = Files.readString(file);
        var forms = new ArrayList<>(SettingsTest.encodings(pem));
        forms.add(Base64.getMimeDecoder().decode(pem.replaceAll("-----.*-----", "")));
        for (var bytes : forms) {
            assertNotNull(Tls.socketFactoryTrusting(Files.write(file, bytes)));
        }
    }

    /**
     * Loads a server's TLS context from a keystore resource, and writes its certificate to {@code file}.
     *
     * <p>To create a keystore, run {@code keytool -genkeypair -keyalg EC -keystore node.p12 -storepass secret -alias
     * node -dname CN=node -ext san=ip:127.0.0.1 -validity 36500}. Keytool rejects underscores, so {@code names.p12} was
     * created with {@code openssl req -x509} and {@code openssl pkcs12 -export}.
     */
    private static SSLContext serverContext(String name, Path file) throws Exception {
        var keys = KeyStore.getInstance("PKCS12");
        try (var store = TcpConnectionTest.class.getResourceAsStream(name)) {
            keys.load(store, "secret".toCharArray());
        }
        var encoder = Base64.getMimeEncoder(64, new byte[] {'\n'});
        var certificate = encoder.encodeToString(keys.getCertificate("node").getEncoded());
        Files.writeString(file, "-----BEGIN CERTIFICATE-----\n" + certificate + "\n-----END CERTIFICATE-----\n");
        var managers = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        managers.init(keys, "secret".toCharArray());
        var context = SSLContext.getInstance("TLS");
        context.init(managers.getKeyManagers(), null, null);
        return context;
    }

    /** A server that sends the same bytes on every connection. */
    private static final class FixedResponseServer implements AutoCloseable {
        private final ServerSocket socket = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());

        FixedResponseServer(String response) throws IOException {
            var thread = new Thread(() -> {
                try {
                    while (true) {
                        try (var connection = socket.accept()) {
                            connection.getInputStream().read();
                            connection.getOutputStream().write(response.getBytes(StandardCharsets.ISO_8859_1));
                            connection.shutdownOutput();
                            connection.getInputStream().readAllBytes();
                        }
                    }
                } catch (IOException closed) {
                    // The test is over.
                }
            });
            thread.setDaemon(true);
            thread.start();
        }

        String address() {
            return "127.0.0.1:" + socket.getLocalPort();
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }
}
