package leasehold.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Timeout(60)
class SettingsTest {
    private static List<String> nodes(String addresses) {
        return NodeAddress.parseList(addresses, null).stream()
                .map(NodeAddress::toString)
                .toList();
    }

    @Test
    void addressListsAreParsedAndValidated() {
        assertEquals(
                List.of("http://10.0.0.1:7402", "http://a-b.c:1", "https://x:443", "http://[::1]:7402"),
                nodes("10.0.0.1:7402, http://a-b.c:1/,https://x,[::1]:7402,"));
        assertEquals(
                List.of("http://a_b:7402", "http://c.:80/x/y", "https://[::1]:443", "http://d:1/z"),
                nodes(" 'a_b';\"HTTP://c./x/y//\"\n\thTTps://[::1] ,, d:1/z"));
        var expectedErrors = Map.of(
                "ftp://x:1", "scheme",
                "http://me:secret@x:1", "user name",
                "http://me:secret,1@x:1", "user name",
                "x:1/?secret", "query",
                "x#secret", "fragment",
                "x:70000", "port",
                "x:0", "port",
                "x:secret", "port",
                "::1", "brackets");
        expectedErrors.forEach((invalid, expected) -> {
            var message = assertThrows(IllegalArgumentException.class, () -> nodes(invalid), invalid)
                    .getMessage();
            assertTrue(message.contains(expected) && !message.contains("secret"), message);
        });
        assertThrows(IllegalArgumentException.class, () -> new Locks.Builder(Map.of("LEASEHOLD_HTTP", ",")).build());
    }

    @Test
    void settingsAreReadFromEnvironment(@TempDir Path directory) throws Exception {
        var file = Files.writeString(directory.resolve("token"), "lht_first\n");
        try (var cluster = new FakeCluster(1)) {
            var environment = new HashMap<>(Map.of(
                    "LEASEHOLD_HTTP", " '" + cluster.addresses()[0] + "' ",
                    "LEASEHOLD_NAMESPACE", "billing",
                    "LEASEHOLD_TOKEN", "17"));
            new Locks.Builder(environment).build().acquire("orders").close();
            assertEquals("billing", cluster.requests.get(0).body().get("namespace"));
            assertEquals(
                    null, cluster.requests.get(0).authorization()); // "17" is a fencing token, not an access token.

            environment.put("LEASEHOLD_TOKEN_FILE", file.toString());
            var locks = new Locks.Builder(environment).build();
            locks.acquire("orders").close();
            assertEquals("Bearer lht_first", cluster.requests.get(2).authorization());

            // Rotate the token.
            Files.writeString(file, "lht_second\n");
            cluster.nodes.get(0).respondWith(401, "{\"reason\": \"TOKEN_UNKNOWN\", \"message\": \"unknown\"}");
            assertThrows(RequestRejectedException.class, () -> locks.acquire("orders"));
            cluster.waitUntil(
                    "the new token is sent",
                    () -> "Bearer lht_second".equals(cluster.requests.get(5).authorization()));
        }
    }

    @Test
    void tokenWithRemotePlaintextAddressIsRejected() {
        var builder = new Locks.Builder(Map.of()).token("lht_1").nodes("10.0.0.1:7402");
        assertThrows(IllegalArgumentException.class, builder::build);
        new Locks.Builder(Map.of())
                .token("lht_1")
                .nodes("localhost:7402", "https://10.0.0.1:7402")
                .build();
    }

    /** Returns the text in each encoding that Windows programs use. */
    static List<byte[]> encodings(String text) {
        var crlf = text.replace("\n", "\r\n");
        return Stream.of(StandardCharsets.UTF_8, StandardCharsets.UTF_16LE, StandardCharsets.UTF_16BE)
                .flatMap(charset -> Stream.of(crlf.getBytes(charset), ("\ufeff" + crlf).getBytes(charset)))
                .toList();
    }

    @Test
    void tokenFilesAreReadInEveryEncoding(@TempDir Path directory) throws Exception {
        for (var bytes : encodings("lht_1\n")) {
            assertEquals(
                    "lht_1",
                    AccessToken.fromFile(Files.write(directory.resolve("token"), bytes))
                            .get());
        }
    }

    @Test
    void invalidTokenFileIsReportedAndReread(@TempDir Path directory) throws Exception {
        var file = directory.resolve("token");
        var token = AccessToken.fromFile(file);
        assertTrue(token.error().startsWith("cannot read the token file " + file), token.error());
        Files.writeString(file, "lht_1");
        assertEquals("lht_1", token.get());
        for (var unusable : List.of("", "two words")) {
            Files.writeString(file, unusable);
            token.reload();
            assertEquals("lht_1", token.get());
        }
        Files.writeString(file, "lht_2");
        assertTrue(token.reloadAndCheckChanged("lht_1"));
        assertTrue(token.reloadAndCheckChanged("lht_1"), "a concurrent request must also see the change");
    }

    @Test
    void tokenWrittenAfterStartupIsNotSentInPlaintext(@TempDir Path directory) throws Exception {
        var file = Files.writeString(directory.resolve("token"), "");
        var address = NodeAddress.parseList("remote", null).get(0);
        var node = new Node(
                null, new EventLoop(new Clock()), address, AccessToken.fromFile(file), name -> new InetAddress[0]);
        Files.writeString(file, "lht_1");
        assertEquals("", node.token.get());
    }

    @Test
    void slowDnsDelaysOnlyFirstRequest() throws Exception {
        var loop = new EventLoop(new Clock());
        var lookups = new AtomicInteger();
        var hang = new CompletableFuture<Void>();
        HostResolver.Lookup lookup = name -> {
            if (lookups.incrementAndGet() > 1) {
                hang.join();
                throw new UnknownHostException(name);
            }
            return new InetAddress[] {InetAddress.getLoopbackAddress()};
        };
        var host = new HostResolver("node-1", lookup, loop, addresses -> {});
        for (int request = 0; request < 3; request++) {
            var resolved = new CompletableFuture<Void>();
            loop.run(() -> {
                host.refresh(0);
                host.whenResolved(() -> resolved.complete(null));
            });
            resolved.get();
        }
        hang.complete(null);
    }

    @Test
    void ttlOutOfRangeIsRejected() {
        assertThrows(IllegalArgumentException.class, () -> Locks.builder().ttl(Duration.ofMillis(99)));
        assertThrows(IllegalArgumentException.class, () -> Locks.builder().ttl(Duration.ofHours(25)));
    }
}
