package leasehold.client.internal.connection;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.Response;

/**
 * One configured address, whose name may resolve to several nodes. Requests wait only for the first successful lookup,
 * because a DNS query may take longer than a lock's TTL. Confined to the event loop.
 */
final class Host {
    final Cluster cluster;
    final NodeAddress url;
    final AccessToken token;

    private final EventLoop loop;
    private final boolean isIpLiteral;
    private final List<Address> addresses = new ArrayList<>();
    private final List<Call> pendingCalls = new ArrayList<>();
    private boolean isResolving;
    private long resolvedAt = -Clock.NEVER;
    private String lookupError = "";

    /** Adds the host to the cluster's pool. */
    Host(Cluster cluster, NodeAddress url, AccessToken token) {
        this.cluster = cluster;
        this.url = url;
        this.token = url.isSafeForToken() ? token : token.forPlaintext();
        loop = cluster.loop;
        isIpLiteral = url.host().contains(":") || url.host().matches("\\d+(\\.\\d+){3}");
        setAddresses(List.of(isIpLiteral ? url.host() : ""));
    }

    /** Queues a call until the name is resolved. If a lookup has just failed, the call fails instead. */
    void awaitLookup(Call call) {
        pendingCalls.add(call);
        refresh();
        if (!isResolving) {
            loop.run(this::resumeCalls);
        }
    }

    /** Resolves the name in the background, unless a lookup is running or has just finished. */
    void refresh() {
        if (!isIpLiteral && !isResolving && loop.clock.now() - resolvedAt >= Constants.LOOKUP_INTERVAL_MIN) {
            try {
                loop.threads.execute(this::resolve);
                isResolving = true;
            } catch (OutOfMemoryError noThread) {
                lookupError = Failure.NO_THREAD;
            }
        }
    }

    /** Adds the token file's error, if any, to a 401, to explain why the token was missing or stale. */
    Response explainRejection(Response response) {
        var error = token.error();
        if (error.isEmpty()) {
            return response;
        }
        var body = new HashMap<Object, Object>(response.body().map());
        body.merge("message", error, (message, added) -> added + "; " + message);
        return new Response(response.status(), new Fields(body), response.retryAfter());
    }

    private void resolve() {
        try {
            var ips = Arrays.stream(InetAddress.getAllByName(url.host()))
                    .map(InetAddress::getHostAddress)
                    .distinct()
                    .toList();
            loop.run(() -> finishLookup(ips));
        } catch (UnknownHostException | RuntimeException | OutOfMemoryError failure) {
            loop.run(() -> finishLookup(List.of()));
        }
    }

    private void finishLookup(List<String> ips) {
        isResolving = false;
        resolvedAt = loop.clock.now();
        if (ips.isEmpty()) { // Keep the previous addresses, which may still be valid.
            lookupError = "cannot resolve the host name";
        } else {
            setAddresses(ips);
        }
        resumeCalls();
    }

    private void resumeCalls() {
        var calls = List.copyOf(pendingCalls);
        pendingCalls.clear();
        for (var call : calls) {
            if (addresses.contains(call.address)) {
                cluster.fail(call, call.address.failure(lookupError, Failure.Severity.NO_CONNECTION));
            } else {
                cluster.reroute(call);
            }
        }
    }

    /** Addresses that remain keep their place in the pool and their connections. */
    private void setAddresses(List<String> ips) {
        var removed =
                addresses.stream().filter(address -> !ips.contains(address.ip)).toList();
        var added = ips.stream()
                .filter(ip -> addresses.stream().noneMatch(address -> address.ip.equals(ip)))
                .map(ip -> new Address(this, ip, loop.threads))
                .toList();
        addresses.removeAll(removed);
        addresses.addAll(added);
        cluster.pool.replace(removed, added);
        removed.forEach(address -> address.replaceConnections(false));
    }
}
