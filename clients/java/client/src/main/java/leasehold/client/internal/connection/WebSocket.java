package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.Queue;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import leasehold.client.internal.common.Entropy;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.selection.Constants;

/**
 * Performs the I/O for a connection to {@code /v1/connect}. One thread connects and reads, and another writes, so a
 * node that stops reading blocks neither the event loop nor a caller.
 *
 * <p>The JDK's HTTP client cannot replace this class or {@link HttpExchange}. Given a name, it chooses the IP address
 * itself, so a lock is lost if that address hangs (scenario {@code hung-address-of-name}). Given an IP address, it
 * sends that as the Host header. It also rejects TLS for a name with an underscore (scenario {@code tls-host-names}).
 */
final class WebSocket {
    /** Receives connection events on the event loop. */
    interface Listener {
        /** Called when TCP and TLS are established, just before the upgrade request is sent. */
        void onConnected();

        /**
         * Called for each message. {@code isTokenReplaced} is true if the message contains a 401 and the token file has
         * changed.
         */
        void onMessage(Message message, boolean isTokenReplaced);

        void onClosed(Throwable error);
    }

    /** Identifies a ping and its response. Requests have higher numbers. */
    static final long PING_NUMBER = 0;

    private static final byte[] PING_CALL = ("[{\"n\":" + PING_NUMBER + ",\"call\":\"ping\"}").getBytes(ISO_8859_1);
    private static final String SUBPROTOCOL = "leasehold.v1";
    /** From RFC 6455, section 1.3. */
    private static final String ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

    private static final int CLOSE_CODE_TOKEN_REVOKED = 1008;
    private static final byte[] NORMAL_CLOSURE = {0x03, (byte) 0xe8};
    private static final int PONGS_MAX = 16;

    private final Host host;
    private final EventLoop loop;
    private final String ip;
    private final Listener listener;
    private final Queue<Call> outbox = new ConcurrentLinkedQueue<>();
    private final Queue<byte[]> pongs = new ArrayBlockingQueue<>(PONGS_MAX);
    private final AtomicBoolean hasPing = new AtomicBoolean();
    private volatile TcpConnection connection = new TcpConnection();
    private volatile Thread writer;
    private volatile boolean isClosing;
    /** The token that the connection was opened with. Confined to the reader thread. */
    private String secret;

    WebSocket(Address address, Listener listener) {
        host = address.host;
        loop = host.cluster.loop;
        ip = address.ip;
        this.listener = listener;
    }

    void start() {
        try {
            loop.threads.execute(this::readLoop);
        } catch (OutOfMemoryError noThread) {
            loop.run(() -> listener.onClosed(noThread));
        }
    }

    /** Queues a request until the next {@link #flush}. */
    void enqueue(Call call) {
        outbox.add(call);
    }

    /** Sends a ping call, which reaches the node even through a proxy that responds to ping frames itself. */
    void ping() {
        hasPing.set(true);
        flush();
    }

    void flush() {
        LockSupport.unpark(writer);
    }

    /** Sends a close frame, then closes the socket. If the node has stopped reading, only {@link #abort} closes it. */
    void close() {
        isClosing = true;
        flush();
    }

    void abort() {
        close();
        connection.close();
    }

    private void readLoop() {
        try {
            handshake();
            loop.threads.execute(this::writeLoop);
            var frames = new FrameReader(connection.in());
            while (true) {
                receive(frames.next());
            }
        } catch (IOException | RuntimeException | OutOfMemoryError error) {
            loop.run(() -> listener.onClosed(error));
        }
    }

    private void handshake() throws IOException {
        var key = Base64.getEncoder().encodeToString(Entropy.bytes(16));
        secret = host.token.get();
        var head = requestUpgrade(key);
        if (head.status() == 401 && host.token.reloadAndCheckChanged(secret)) {
            connection.close();
            connection = new TcpConnection();
            secret = host.token.get();
            head = requestUpgrade(key);
        }
        if (head.status() != 101
                || !head.fieldContains("upgrade", "websocket")
                || !head.field("sec-websocket-accept").equals(acceptKey(key))) {
            throw new ProtocolException("the upgrade to a WebSocket failed (HTTP " + head.status() + ")");
        }
    }

    private HttpHead requestUpgrade(String key) throws IOException {
        if (isClosing) { // A concurrent abort() may have missed this connection.
            connection.close();
        }
        connection.connect(host.url, ip);
        loop.run(listener::onConnected);
        var fields = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
                + key + "\r\nSec-WebSocket-Protocol: " + SUBPROTOCOL;
        connection.write(HttpHead.encodeRequest("GET", host.url, "/v1/connect", secret, fields));
        return HttpHead.read(connection.in());
    }

    private static String acceptKey(String key) {
        try {
            var digest = MessageDigest.getInstance("SHA-1").digest((key + ACCEPT_SUFFIX).getBytes(ISO_8859_1));
            return Base64.getEncoder().encodeToString(digest);
        } catch (NoSuchAlgorithmException missing) {
            throw new IllegalStateException(missing);
        }
    }

    private void receive(Frame frame) throws IOException {
        var payload = frame.payload();
        switch (frame.opcode()) {
            case Frame.TEXT -> {
                var message = Message.parse(new String(payload, UTF_8));
                boolean isTokenReplaced = message.hasStatus(401) && host.token.reloadAndCheckChanged(secret);
                loop.run(() -> listener.onMessage(message, isTokenReplaced));
            }
            case Frame.PING -> {
                while (!pongs.offer(payload)) { // RFC 6455 requires a pong only for the latest ping.
                    pongs.poll();
                }
                flush();
            }
            case Frame.PONG -> {}
            case Frame.CLOSE -> {
                int code = payload.length < 2 ? 1005 : (payload[0] & 0xff) << 8 | payload[1] & 0xff;
                if (code == CLOSE_CODE_TOKEN_REVOKED) {
                    host.token.reload();
                }
                throw new EOFException("the node closed the connection (code " + code + ")");
            }
            default -> throw new ProtocolException(Failure.MALFORMED);
        }
    }

    private void writeLoop() {
        writer = Thread.currentThread();
        var batch = new ByteArrayOutputStream();
        try {
            while (!isClosing) {
                var pong = pongs.poll();
                if (pong != null) {
                    connection.write(new Frame(Frame.PONG, pong).encodeMasked());
                } else if (fillBatch(batch)) {
                    connection.write(new Frame(Frame.TEXT, batch.toByteArray()).encodeMasked());
                } else {
                    Thread.interrupted(); // A pending interrupt would turn this loop into a spin.
                    LockSupport.park(this);
                }
            }
            connection.write(new Frame(Frame.CLOSE, NORMAL_CLOSURE).encodeMasked());
        } catch (IOException broken) {
            // The reader thread reports the failure after delivering the responses that have already arrived.
        } finally {
            writer = null;
            if (isClosing) {
                connection.close();
            }
        }
    }

    /** Replaces the batch with a JSON array of queued requests. Returns false if there are none. */
    private boolean fillBatch(ByteArrayOutputStream batch) {
        batch.reset();
        if (hasPing.compareAndSet(true, false)) {
            batch.writeBytes(PING_CALL);
        }
        while (batch.size() < Constants.BATCH_BYTES_MAX && !outbox.isEmpty()) {
            var call = outbox.remove();
            if (!call.isDone()) {
                batch.write(batch.size() == 0 ? '[' : ',');
                batch.writeBytes(
                        ("{\"n\":" + call.number + ",\"call\":\"" + call.name() + "\",\"body\":").getBytes(ISO_8859_1));
                batch.writeBytes(call.body);
                batch.write('}');
            }
        }
        batch.write(']');
        return batch.size() > 1;
    }
}
