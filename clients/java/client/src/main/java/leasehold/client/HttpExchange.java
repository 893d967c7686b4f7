package leasehold.client;

import java.io.IOException;
import java.net.SocketException;
import java.util.Arrays;
import java.util.List;

/**
 * A plain HTTP request. It occupies a thread and a connection until the response arrives or the request is cancelled.
 */
final class HttpExchange implements Call.Transport {
    private record Response(int status, Object body) {}

    private final Call call;
    private final Node node;
    private final Endpoint endpoint;
    /** The connection to close on cancellation. Guarded by {@code this}. */
    private TcpConnection activeConnection;

    private boolean isConnecting;

    private HttpExchange(Call call, Endpoint endpoint) {
        this.call = call;
        this.endpoint = endpoint;
        node = call.node;
    }

    /** Must be called on the event loop. */
    static void start(Call call, Endpoint endpoint) {
        var exchange = new HttpExchange(call, endpoint);
        call.transport = exchange;
        call.receivedCountAtSend = endpoint.receivedCount;
        try {
            (call.isLongPoll ? call.node.loop.threads : endpoint.shortRequests).execute(exchange::run);
        } catch (OutOfMemoryError noThread) {
            call.node.loop.run(() -> call.fail(ErrorMessages.NO_THREAD, false));
        }
    }

    @Override
    public synchronized void cancel(Call cancelled) {
        if (activeConnection != null) {
            activeConnection.close();
        }
    }

    @Override
    public void reportLate(Call late) {
        if (call.receivedCountAtSend == endpoint.receivedCount && call.firstEndpoint == endpoint) {
            endpoint.recordPlainFailure();
            node.demote(endpoint);
        }
    }

    @Override
    public void reportInvalid() {
        node.demote(endpoint);
    }

    private void run() {
        if (call.isDone()) {
            return;
        }
        try {
            var response = postWithCurrentToken();
            node.loop.run(() -> {
                endpoint.receivedCount++;
                call.complete(response.status(), response.body());
            });
        } catch (IOException | RuntimeException error) {
            node.loop.run(() -> fail(ErrorMessages.describe(error)));
        }
    }

    private void fail(String message) {
        if (call.isDone()) {
            return;
        }
        if (isConnecting) {
            node.reportConnectFailure(endpoint, List.of(call), message);
        } else {
            endpoint.recordPlainFailure();
            node.demote(endpoint);
            call.fail(message, false);
        }
    }

    private Response postWithCurrentToken() throws IOException {
        var secret = node.token.get();
        var response = post(secret);
        return response.status() == 401 && node.token.reloadAndCheckChanged(secret) ? post(node.token.get()) : response;
    }

    private Response post(String secret) throws IOException {
        var fields = "Content-Type: application/json\r\nContent-Length: " + call.body.length;
        var head = HttpHead.encodeRequest("POST", node.address, call.path, secret, fields);
        var request = Arrays.copyOf(head, head.length + call.body.length);
        System.arraycopy(call.body, 0, request, head.length, call.body.length);

        var idle = endpoint.takeIdle();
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
                isConnecting = true;
                connection.connect(node.address, endpoint.ip);
                isConnecting = false;
            }
            connection.write(request);
            var head = HttpHead.read(connection.in());
            var body = head.readBody(connection.in());
            isReusable = head.isReusable() && attach(null);
            return new Response(head.status(), Json.readOrNull(body));
        } finally {
            if (!isReusable || !endpoint.offerIdle(connection)) {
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
