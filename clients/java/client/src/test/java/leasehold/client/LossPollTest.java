package leasehold.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import leasehold.client.internal.selection.Constants;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the loss poll over plain HTTP, where it occupies a connection. The shared vectors specify when it is sent. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class LossPollTest {
    private static final Duration TTL = Duration.ofSeconds(60);

    @Test
    void pollReportsForceRelease() throws Exception {
        try (var node = new PlainNode();
                var locks = connect(node.address())) {
            var error = assertThrows(
                    LockLostException.class,
                    () -> locks.run("a", lock -> {
                        respond(node.polls.take(), 200, "{\"state\":\"lost\",\"reason\":\"forced\"}");
                        new CountDownLatch(1).await();
                    }));
            assertEquals(Loss.Reason.FORCED, error.loss().reason());
        }
    }

    @Test
    void releaseClosesConnectionOfPoll() throws Exception {
        try (var node = new PlainNode();
                var locks = connect(node.address())) {
            var lock = locks.acquire("a");
            try (var poll = node.polls.take()) {
                lock.close();
                assertEquals(-1, poll.getInputStream().read());
            }
        }
    }

    @Test
    void rejectedOrDroppedPollDoesNotChangeAddress() throws Exception {
        try (var first = new PlainNode();
                var second = new PlainNode();
                var locks = connect(first.address(), second.address())) {
            var held = new ArrayList<>(List.of(locks.acquire("a")));
            Conditions.waitUntil(() -> first.polls.size() + second.polls.size() > 0);
            var polls = first.polls.isEmpty() ? second.polls : first.polls;
            respond(polls.take(), 404, "{\"reason\":\"UNKNOWN_CALL\"}");
            held.add(locks.acquire("b"));
            respond(polls.take(), 503, "{\"reason\":\"NO_LEADER\"}");
            held.add(locks.acquire("c"));
            polls.take().close();
            held.add(locks.acquire("d"));
            polls.take().close();
            held.forEach(HeldLock::close);
        }
    }

    @Test
    void pollsLeaveHalfOfLongPollsToWaiters() throws Exception {
        try (var node = new PlainNode();
                var locks = connect(node.address())) {
            var held = new ArrayList<HeldLock>();
            for (int number = 0; number < Constants.LONG_POLLS_MAX / 2; number++) {
                held.add(locks.acquire("lock-" + number));
            }
            Conditions.waitUntil(() -> node.polls.size() >= held.size());
            var last = locks.exclusive("last").ttl(Duration.ofSeconds(6)).acquire();
            node.renewalsOfLast.acquire();
            assertEquals(held.size(), node.polls.size());
            held.forEach(HeldLock::close);
            Conditions.waitUntil(() -> node.polls.size() > held.size());
            last.close();
        }
    }

    private static Locks connect(String... addresses) {
        return new Locks.Builder(Map.of()).nodes(addresses).ttl(TTL).build();
    }

    private static void respond(Socket connection, int status, String body) throws IOException {
        try (connection) {
            var head = "HTTP/1.1 " + status + " \r\nConnection: close\r\nContent-Length: " + body.length();
            connection.getOutputStream().write((head + "\r\n\r\n" + body).getBytes(UTF_8));
        }
    }

    /** Rejects the WebSocket upgrade, grants every lock, and leaves each loss poll to the test. */
    private static final class PlainNode implements AutoCloseable {
        final BlockingQueue<Socket> polls = new LinkedBlockingQueue<>();
        final Semaphore renewalsOfLast = new Semaphore(0);

        private final ServerSocket listener =
                new ServerSocket(0, 2 * Constants.LONG_POLLS_MAX, InetAddress.ofLiteral("127.0.0.1"));

        PlainNode() throws IOException {
            Thread.ofPlatform().daemon().start(() -> {
                while (!listener.isClosed()) {
                    try {
                        serve(listener.accept());
                    } catch (IOException closed) {
                        // Either the test has ended, or the client has cancelled its request.
                    }
                }
            });
        }

        String address() {
            return "127.0.0.1:" + listener.getLocalPort();
        }

        @Override
        public void close() throws IOException {
            listener.close();
            for (var poll : polls) {
                poll.close();
            }
        }

        private void serve(Socket connection) throws IOException {
            var in = new BufferedReader(new InputStreamReader(connection.getInputStream(), UTF_8));
            var head = in.lines().takeWhile(line -> !line.isEmpty()).toList();
            var body = new StringBuilder();
            for (var line : head) {
                if (line.startsWith("Content-Length: ")) {
                    for (int left = Integer.parseInt(line.split(" ")[1]); left > 0; left--) {
                        body.append((char) in.read());
                    }
                }
            }
            switch (head.isEmpty() ? "" : head.getFirst().split(" ")[1]) {
                case "/v1/await-loss" -> polls.add(connection);
                case "/v1/release" -> respond(connection, 200, "{\"released\":true}");
                case "/v1/hold" -> {
                    if (body.indexOf("\"last\"") >= 0 && body.indexOf("\"token\"") >= 0) {
                        renewalsOfLast.release();
                    }
                    respond(
                            connection,
                            200,
                            "{\"state\":\"held\",\"ttl_ms\":" + TTL.toMillis() + ",\"locks\":[{\"token\":\"7\"}]}");
                }
                default -> respond(connection, 404, "{}");
            }
        }
    }
}
