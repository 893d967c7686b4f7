package leasehold.client;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedInputStream;
import java.io.Closeable;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import javax.net.ssl.SSLContext;

/** The HTTP listener of a {@link FakeCluster.Node}. Serves plain requests and WebSockets. */
final class FakePort {
    /** An HTTP response, whose body need not be JSON. */
    record Response(int status, String body) {}

    private interface Handler {
        void run() throws IOException, InterruptedException;
    }

    private static final List<Socket> RESERVATIONS = new ArrayList<>();

    final Set<Socket> webSockets = ConcurrentHashMap.newKeySet();
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private final FakeCluster.Node node;
    private final Executor threads;
    private final ServerSocket server;

    FakePort(FakeCluster.Node node, SSLContext tls, Executor threads) throws IOException {
        this.node = node;
        this.threads = threads;
        server = tls == null ? new ServerSocket() : tls.getServerSocketFactory().createServerSocket();
        server.setReuseAddress(true);
        server.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), reservePort()), 1_024);
        threads.execute(this::accept);
    }

    int number() {
        return server.getLocalPort();
    }

    void stop() {
        close(server);
        closeConnections();
    }

    void closeConnections() {
        sockets.forEach(FakePort::close);
    }

    /**
     * Reserves a port until the JVM exits. Clients keep retrying a stopped node, and must not reach another test's node
     * on the same port.
     */
    private static synchronized int reservePort() throws IOException {
        var socket = new Socket();
        socket.setReuseAddress(true);
        socket.bind(new InetSocketAddress(0));
        RESERVATIONS.add(socket);
        return socket.getLocalPort();
    }

    private void accept() {
        try {
            while (true) {
                var socket = server.accept();
                sockets.add(socket);
                socket.setTcpNoDelay(true);
                spawn(socket, () -> serve(socket));
            }
        } catch (IOException stopped) {
            closeConnections();
        }
    }

    /** Runs the handler on another thread, and closes the socket if the handler fails. */
    private void spawn(Socket socket, Handler handler) {
        try {
            threads.execute(() -> {
                try {
                    handler.run();
                } catch (IOException | InterruptedException ended) {
                    close(socket);
                    sockets.remove(socket);
                    webSockets.remove(socket);
                }
            });
        } catch (RejectedExecutionException stopped) {
            close(socket);
        }
    }

    private void serve(Socket socket) throws IOException, InterruptedException {
        var in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        while (true) {
            var path = readLine(in).split(" ")[1];
            var fields = new HashMap<String, String>();
            for (var line = readLine(in); !line.isEmpty(); line = readLine(in)) {
                var field = line.split(": ", 2);
                fields.put(field[0].toLowerCase(Locale.ROOT), field[1]);
            }
            var response = new Response(404, "");
            if (!path.equals("/v1/connect")) {
                var body = new String(in.readNBytes(Integer.parseInt(fields.get("content-length"))), UTF_8);
                response = node.respond(path, Json.read(body), fields.get("authorization"), true);
            } else if (node.acceptsUpgrade()) {
                serveWebSocket(socket, in, fields);
            }
            int length = response.body().getBytes(UTF_8).length;
            var head = "HTTP/1.1 " + response.status() + " \r\nContent-Length: " + length + "\r\n\r\n";
            socket.getOutputStream().write((head + response.body()).getBytes(UTF_8));
        }
    }

    private void serveWebSocket(Socket socket, DataInputStream in, Map<String, String> fields) throws IOException {
        webSockets.add(socket);
        var head = "HTTP/1.1 101 \r\nUpgrade: websocket\r\nConnection: upgrade\r\nSec-WebSocket-Accept: "
                + WebSocket.acceptKey(fields.get("sec-websocket-key")) + "\r\n\r\n";
        socket.getOutputStream().write(head.getBytes(ISO_8859_1));
        sendMessage(socket, "");
        while (true) {
            for (var item : (List<?>) Json.read(readMessage(in))) {
                var request = (Map<?, ?>) item;
                spawn(socket, () -> {
                    var path = "/v1/" + request.get("call");
                    var response = node.respond(path, request.get("body"), fields.get("authorization"), false);
                    sendMessage(
                            socket,
                            "{\"n\":%s,\"status\":%s,\"body\":%s}"
                                    .formatted(request.get("n"), response.status(), response.body()));
                });
            }
        }
    }

    private void sendMessage(Socket socket, String response) throws IOException {
        var payload = ("{\"leader\":" + node.isLeader + ",\"responses\":[" + response + "]}").getBytes(UTF_8);
        var out = new DataOutputStream(socket.getOutputStream());
        synchronized (socket) {
            out.writeInt(0x817e_0000 | payload.length);
            out.write(payload);
        }
    }

    private static String readMessage(DataInputStream in) throws IOException {
        if (in.readUnsignedByte() != 0x81) {
            throw new IOException("closed");
        }
        int length = in.readUnsignedByte() & 0x7f;
        var payload = new byte[length == 126 ? in.readUnsignedShort() : length == 127 ? (int) in.readLong() : length];
        var mask = in.readNBytes(4);
        in.readFully(payload);
        for (int i = 0; i < payload.length; i++) {
            payload[i] ^= mask[i % 4];
        }
        return new String(payload, UTF_8);
    }

    private static String readLine(DataInputStream in) throws IOException {
        var line = new StringBuilder();
        for (int next = in.readUnsignedByte(); next != '\n'; next = in.readUnsignedByte()) {
            line.append((char) next);
        }
        return line.toString().strip();
    }

    private static void close(Closeable socket) {
        try {
            socket.close();
        } catch (IOException ignored) {
            // The descriptor is released either way.
        }
    }
}
