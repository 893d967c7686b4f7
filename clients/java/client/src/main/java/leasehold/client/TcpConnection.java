package leasehold.client;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.concurrent.TimeUnit;

/**
 * A TCP connection, with TLS if the address requires it. Any thread may close it at any time, even while it is
 * connecting.
 */
final class TcpConnection {
    /** Idle connections are closed after this time, before a firewall would silently drop them. */
    static final long IDLE_TIMEOUT = TimeUnit.SECONDS.toNanos(15);

    private static final int CONNECT_TIMEOUT_MS = 2_500;

    private final Socket tcp = new Socket();
    private InputStream in;
    private OutputStream out;

    void connect(NodeAddress address, InetAddress ip) throws IOException {
        tcp.setTcpNoDelay(true);
        tcp.connect(new InetSocketAddress(ip, address.port()), CONNECT_TIMEOUT_MS);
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
