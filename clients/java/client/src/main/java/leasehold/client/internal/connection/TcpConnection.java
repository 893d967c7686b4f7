package leasehold.client.internal.connection;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import leasehold.client.internal.selection.Constants;

/**
 * A TCP connection, with TLS if the address requires it. Any thread may close it at any time, even while it is
 * connecting.
 */
final class TcpConnection {
    final long createdAt = System.nanoTime();

    private final Socket tcp = new Socket();
    private InputStream in;
    private OutputStream out;

    void connect(NodeAddress address, String ip) throws IOException {
        tcp.setTcpNoDelay(true);
        tcp.connect(new InetSocketAddress(ip, address.port()), (int) NANOSECONDS.toMillis(Constants.CONNECT_TIMEOUT));
        var socket = address.tls() == null ? tcp : Tls.handshake(tcp, address);
        in = new BufferedInputStream(socket.getInputStream());
        out = socket.getOutputStream();
    }

    InputStream in() {
        return in;
    }

    void write(byte[] bytes) throws IOException {
        out.write(bytes);
    }

    /** Closes the socket without sending a TLS close_notify, which could block. */
    void close() {
        try {
            tcp.close();
        } catch (IOException ignored) {
            // The descriptor is released either way.
        }
    }
}
