"""The connections to one cluster: one WebSocket for all holds, and plain HTTP for reads, for watches, and where the upgrade fails."""

import math
import random
import socket
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .._common.semaphore import FifoSemaphore
from .._common.timeouts import loop_time
from .._selection.constants import LONG_POLLS_MAX, LOOKUP_INTERVAL_MAX_MS
from .._selection.pool import Pool
from .addresses import Node
from .call import Call
from .dialer import Dialer
from .endpoint import Endpoint
from .failure import Failure
from .http_pool import Response
from .resolver import Address, Host
from .token import AccessToken

READS_MAX = 16


class Transport:
    """Keeps an endpoint in the pool for each IP address. Except for the constructor, all methods must run on the engine thread."""

    is_in_memory = False

    def __init__(self, nodes: Sequence[Node], token: AccessToken, on_socket: Callable[[socket.socket], None]) -> None:
        self.pool: Pool[Endpoint] = Pool()
        self.reads, self.watch_polls = FifoSemaphore(READS_MAX), FifoSemaphore(LONG_POLLS_MAX)
        """Reads and watches have their own limits, so that they cannot use up the connections of holds. Further ones take turns."""
        self.read_served_at = -math.inf
        self.read_failure: Failure | None = None
        """The failure of any read since then."""
        self._token, self._on_socket = token, on_socket
        self._endpoints: dict[Host, dict[Address | None, Endpoint]] = {}
        self._next_lookup_at = -math.inf
        first = random.randrange(len(nodes))  # Spreads the clients over the nodes.
        for node in (*nodes[first:], *nodes[:first]):
            self._update_endpoints(Host(node, self._update_endpoints))

    def send(self, call: Call) -> None:
        if call.request.sent_at >= self._next_lookup_at:
            self._refresh_hosts()
        self.pool.addresses[0].send(call)

    async def read(self, endpoint: Endpoint, path: str, body: Mapping[str, Any], checks_liveness: bool) -> Response | None:
        """Returns None if the endpoint stood for an unresolved host, whose IP addresses are now in the pool."""
        if loop_time() >= self._next_lookup_at:
            self._refresh_hosts()
        if endpoint.is_resolved:
            return await endpoint.read(path, body, checks_liveness)
        await endpoint.resolve()
        return None

    def _refresh_hosts(self) -> None:
        """A node's address can change even while the client is not connected to it."""
        self._next_lookup_at = loop_time() + LOOKUP_INTERVAL_MAX_MS
        for host in self._endpoints:
            host.refresh()

    def _update_endpoints(self, host: Host) -> None:
        """Addresses that remain keep their place in the pool and their connections."""
        addresses: Sequence[Address | None] = host.cached
        old = self._endpoints.get(host, {})
        new = self._endpoints[host] = {
            address: old.get(address) or Endpoint(self.pool, Dialer(host, address, self._on_socket), self._token)
            for address in addresses or [None]
        }
        removed = [endpoint for address, endpoint in old.items() if address not in new]
        self.pool.replace(removed, [endpoint for address, endpoint in new.items() if address not in old])
        for endpoint in removed:
            endpoint.close()
