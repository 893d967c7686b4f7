package leasehold.client.internal.connection;

import java.io.IOException;
import java.net.SocketException;
import java.util.Arrays;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.common.Json;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Response;

/**
 * A plain HTTP request. It occupies a thread and a connection until the response arrives or the request is cancelled.
 * {@link WebSocket} explains why it does not use the JDK's HTTP client.
 */
final class HttpExchange implements Call.Carrier {
    private final Call call;
    private final Address address;
    private final Host host;
    private final EventLoop loop;
    /** The connection to close on cancellation. Guarded by {@code this}. */
    private TcpConnection activeConnection;

    private HttpExchange(Call call) {
        this.call = call;
        address = call.address;
        host = address.host;
        loop = host.cluster.loop;
    }

    /** Must be called on the event loop. */
    static void start(Call call) {
        var exchange = new HttpExchange(call);
        call.carrier = exchange;
        try {
            var executor = call.isLongPoll() || call.isRead ? exchange.loop.threads : call.address.shortRequests;
            executor.execute(exchange::run);
        } catch (OutOfMemoryError noThread) {
            exchange.loop.run(() -> call.fail(call.address.failure(Failure.NO_THREAD, Failure.Severity.NO_CONNECTION)));
        }
    }

    @Override
    public synchronized void cancel(Call cancelled) {
        if (activeConnection != null) {
            activeConnection.close();
        }
    }

    private void run() {
        if (call.isDone()) {
            return;
        }
        try {
            var response = postWithCurrentToken();
            loop.run(() -> call.complete(response));
        } catch (IOException | RuntimeException error) {
            loop.run(() -> fail(error));
        }
    }

    private void fail(Exception error) {
        if (call.isLossPoll()) { // A proxy may have ended it.
            call.interrupt();
        } else if (!call.isDone()) {
            // Retry the upgrade soon: it may have failed for the same reason.
            address.nextUpgradeAt = Math.min(address.nextUpgradeAt, loop.clock.now() + Constants.RECONNECT_INTERVAL);
            host.cluster.fail(call, Failure.of(host.url.toString(), error));
        }
    }

    private Response postWithCurrentToken() throws IOException {
        var secret = host.token.get();
        var response = post(secret);
        return response.status() == 401 && host.token.reloadAndCheckChanged(secret) ? post(host.token.get()) : response;
    }

    private Response post(String secret) throws IOException {
        var fields = "Content-Type: application/json\r\nContent-Length: " + call.body.length;
        var head = HttpHead.encodeRequest("POST", host.url, call.path, secret, fields);
        var request = Arrays.copyOf(head, head.length + call.body.length);
        System.arraycopy(call.body, 0, request, head.length, call.body.length);

        var idle = address.takeIdle();
        if (idle != null) {
            try {
                return roundTrip(request, idle, false);
            } catch (IOException closed) {
                // Even a healthy node may have just closed the idle connection. Retry on a new one.
            }
        }
        return roundTrip(request, new TcpConnection(), true);
    }

    private Response roundTrip(byte[] request, TcpConnection connection, boolean isNew) throws IOException {
        boolean isReusable = false;
        try {
            if (!attach(connection)) {
                throw new SocketException("cancelled");
            }
            if (isNew) {
                connection.connect(host.url, address.ip);
            }
            connection.write(request);
            var head = HttpHead.read(connection.in());
            var body = head.readBody(connection.in());
            isReusable = head.isReusable() && attach(null);
            return new Response(head.status(), Fields.of(Json.readOrNull(body)), head.field("retry-after"));
        } finally {
            if (!isReusable || !address.offerIdle(connection)) {
                connection.close();
            }
        }
    }

    /** Sets the connection to close on cancellation. Returns false if the request is already cancelled. */
    private synchronized boolean attach(TcpConnection connection) {
        activeConnection = connection;
        return !call.isDone();
    }
}
