package leasehold.client.internal.hold;

import leasehold.client.internal.common.EventLoop;
import leasehold.client.internal.connection.Call;

/** Replaces the network. All its clients share its event loop. */
public interface InMemoryCluster {
    EventLoop loop();

    /** Must complete the call in a later event loop task. */
    void send(Engine client, Call call);
}
