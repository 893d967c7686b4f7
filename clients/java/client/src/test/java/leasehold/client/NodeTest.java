package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.util.Base64;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** What other ports than those of healthy nodes answer. */
@Timeout(60)
class NodeTest {
    private static HttpAnswer post(String address, SSLSocketFactory tls) throws Exception {
        var node = new Node(NodeAddress.parse(address, tls), Token.NONE, task -> new Thread(task).start());
        return node.post(new Exchange(
                node, "/v1/release", "{\"id\": \"1\"}".getBytes(StandardCharsets.UTF_8), (answer, problem) -> {}));
    }

    private static String problem(String address, SSLSocketFactory tls) {
        return Problems.describe(assertThrows(IOException.class, () -> post(address, tls)));
    }

    @Test
    void answersAreReadAsProxiesSendThem() throws Exception {
        var start = "HTTP/1.1 200 OK\r\n";
        for (var text : new String[] {
            start + "Transfer-Encoding: chunked\r\n\r\n1;x=y\r\n{\r\n1\r\n}\r\n0\r\nX: y\r\n\r\n",
            "HTTP/1.1 100 Continue\r\n\r\n" + start + "content-length: 2\r\n\r\n{}",
            "HTTP/1.0 200 OK\r\n\r\n{}"
        }) {
            try (var port = new Port(text)) {
                var answer = post(port.address(), null);
                assertEquals("{}", answer.body(), text);
                assertEquals(200, answer.status());
                assertEquals(!text.startsWith("HTTP/1.0"), answer.isKept());
            }
        }
    }

    @Test
    void portsOfOthersAreTold() throws Exception {
        var answers = Map.of(
                "\0\0\6\4\0\0\0\0\0\r\n\r\n", "the response is not HTTP/1.1",
                "", "connection closed without a response",
                "HTTP/1.1 200 OK\r\nContent-Length: 9999999\r\n\r\n", "the response has an invalid length: 9999999");
        for (var answer : answers.entrySet()) {
            try (var port = new Port(answer.getKey())) {
                assertEquals(answer.getValue(), problem(port.address(), null));
            }
        }
    }

    @Test
    void nodesProveThemselvesByTheCertificateOfTheCluster(@TempDir Path folder) throws Exception {
        var certificate = folder.resolve("ca.pem");
        try (var cluster = new FakeCluster(1, identity("node.p12", certificate))) {
            // The first encrypted connection of a JVM may take longer than a lock waits for an answer.
            assertEquals(
                    200,
                    post(cluster.addresses()[0], Settings.trust(certificate)).status());
            var locks = new Locks.Builder(Map.of("LEASEHOLD_TLS_CA", certificate.toString()))
                    .nodes(cluster.addresses())
                    .build();
            locks.acquire("orders").close();
            assertEquals(
                    "untrusted certificate: set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`",
                    problem("https://" + cluster.addresses()[0], null));
        }
        try (var other = new FakeCluster(1, identity("elsewhere.p12", certificate))) {
            assertEquals(
                    "invalid certificate: No subject alternative names matching IP address 127.0.0.1 found",
                    problem(other.addresses()[0], Settings.trust(certificate)));
        }
    }

    /**
     * Returns the identity of a server, and writes its certificate to a file. {@code keytool -genkeypair -keyalg EC -keystore
     * node.p12 -storepass secret -alias node -dname CN=node -ext san=ip:127.0.0.1 -validity 36500} makes one.
     */
    private static SSLContext identity(String name, Path file) throws Exception {
        var keys = KeyStore.getInstance("PKCS12");
        try (var store = NodeTest.class.getResourceAsStream(name)) {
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

    /** Says the same to everybody. */
    private static final class Port implements AutoCloseable {
        private final ServerSocket socket = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());

        Port(String words) throws IOException {
            var thread = new Thread(() -> {
                try {
                    while (true) {
                        try (var connection = socket.accept()) {
                            connection.getInputStream().read();
                            connection.getOutputStream().write(words.getBytes(StandardCharsets.ISO_8859_1));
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
