"""Tracks the configured nodes, and selects the one that new holds try first."""

from __future__ import annotations

import asyncio
import math
import random
import socket
from functools import partial
from typing import Callable, Iterator, Mapping, Optional, Protocol, Sequence, Tuple

from . import _limits
from ._addresses import Node
from ._call import Call
from ._dialer import Dialer
from ._endpoint import RECONNECT_INTERVAL_S, Endpoint
from ._limits import Limiter
from ._releases import PendingReleases
from ._resolver import Address, Host
from ._route import Route
from ._semaphore import FifoSemaphore
from ._token import AccessToken

# How often all host names are re-resolved. A node's address can change even while the client is not connected to it.
RESOLVE_INTERVAL_S = 60.0
SEARCH_BACKOFF_S_MIN, SEARCH_BACKOFF_S_MAX = 1.0, 30.0


class ReadEndpoint(Protocol):
    """The part of `Endpoint` that reads and watches use."""

    async def read(self, path: str, body: Mapping[str, object]) -> Tuple[int, object]: ...

    def demote(self, channel: None) -> None: ...


class Cluster:
    """The connections to one cluster. Except for the constructor, all methods must run on the engine thread."""

    def __init__(self, nodes: Sequence[Node], token: AccessToken, on_socket: Callable[[socket.socket], None]) -> None:
        self.nodes = nodes
        self.first = random.randrange(len(nodes))
        """The index of the node that new holds try first."""
        self.is_on_leader = False
        """Whether node `first` reports that it is the leader."""
        self.start_slots = Limiter(_limits.STARTING_FALLBACK_MAX)
        self.long_polls = Limiter(_limits.LONG_POLLS_MAX)
        self.reads, self.watch_polls = FifoSemaphore(_limits.READS_MAX), FifoSemaphore(_limits.WATCH_POLLS_MAX)
        self.releases = PendingReleases()
        self.next_notice_at = 0.0
        """The earliest event loop time at which another long wait may be logged."""
        self._token, self._on_socket = token, on_socket
        self._routes = [Route(Host(node.host, node.port), partial(self._new_endpoint, number)) for number, node in enumerate(nodes)]
        self._resolve_at_ms = -math.inf
        self._has_succeeded = False
        """Whether `first` has served a request since it was chosen."""
        self._search_timer: Optional[asyncio.TimerHandle] = None
        self._search_backoff_s = SEARCH_BACKOFF_S_MIN

    def send(self, node: int, call: Call) -> None:
        if call.request.sent_at >= self._resolve_at_ms:
            self._resolve_at_ms = call.request.sent_at + RESOLVE_INTERVAL_S * 1000
            for route in self._routes:
                route.host.refresh()
        self._routes[node].send(call)

    async def read_endpoints(self, node: int) -> Sequence[ReadEndpoint]:
        """Returns the endpoints of a node, preferred one first. Raises OSError if its host name cannot be resolved."""
        await self._routes[node].host.addresses()
        return tuple(self._routes[node].endpoints())

    def is_fallback(self, node: int) -> bool:
        endpoints = self._routes[node].endpoints()
        return bool(endpoints) and endpoints[0].is_fallback

    def current_endpoint(self) -> Optional[Endpoint]:
        endpoints = self._routes[self.first].endpoints()
        return endpoints[0] if endpoints else None

    def close(self) -> None:
        for endpoint in self._endpoints():
            endpoint.close()

    def on_message(self, endpoint: Endpoint, is_leader: bool) -> None:
        if is_leader and not self.is_on_leader and asyncio.get_running_loop().time() >= endpoint.failed_at + RECONNECT_INTERVAL_S:
            self._move_to(endpoint)
        if endpoint is not self.current_endpoint():
            if endpoint.channel and not endpoint.channel.calls:
                endpoint.close()
            return
        self.is_on_leader = is_leader
        if self.start_slots.limit != _limits.STARTING_MAX:
            self.start_slots.limit = _limits.STARTING_MAX
            self.long_polls.admit_all()
        if not is_leader and self._search_timer is None:
            self._search_for_leader()

    def on_success(self, endpoint: Endpoint) -> None:
        if not self._has_succeeded and not self.is_on_leader:
            self.first = endpoint.node
        if endpoint is not self.current_endpoint():
            return
        self._has_succeeded = True
        if endpoint.is_fallback:
            self.start_slots.limit, self.is_on_leader = _limits.STARTING_FALLBACK_MAX, False
        elif self.is_on_leader:
            # The backoff is reset only here, so it keeps growing while a node claims to be the leader but serves no requests.
            self._search_backoff_s = SEARCH_BACKOFF_S_MIN
            if self._search_timer:
                self._search_timer.cancel()
                self._search_timer = None

    def on_fault(self, endpoint: Endpoint) -> None:
        if endpoint is self.current_endpoint():
            self.first = (self.first + 1) % len(self.nodes)
            self.is_on_leader = self._has_succeeded = False
        self._routes[endpoint.node].deprioritize(endpoint)

    def reroute(self, endpoint: Endpoint, call: Call, error: Exception) -> None:
        route = self._routes[endpoint.node]
        call.addresses_tried += 1
        if call.addresses_tried < len(route.endpoints()):
            route.send(call)
        else:
            call.sender.on_failure(call, error)

    def _move_to(self, leader: Endpoint) -> None:
        self.first = leader.node
        self._routes[leader.node].prefer(leader)
        for endpoint in self._endpoints():
            if endpoint is not leader:
                endpoint.close()

    def _search_for_leader(self) -> None:
        """Connects to all other endpoints. The first message from each reports whether it is the leader; see `on_message`."""
        current, self._search_timer = self.current_endpoint(), None
        if self.is_on_leader or current is None or current.channel is None:
            return
        for endpoint in self._endpoints():
            if endpoint is not current:
                if endpoint.channel and endpoint.channel.is_open and not endpoint.channel.calls:
                    endpoint.close()  # An idle connection would not report a change of leader.
                endpoint.upgrade()
        self._search_timer = asyncio.get_running_loop().call_later(self._search_backoff_s, self._search_for_leader)
        self._search_backoff_s = min(self._search_backoff_s * 2, SEARCH_BACKOFF_S_MAX)

    def _endpoints(self) -> Iterator[Endpoint]:
        for route in self._routes:
            yield from route.endpoints()

    def _new_endpoint(self, node: int, host: Host, address: Address) -> Endpoint:
        return Endpoint(self, node, Dialer(self.nodes[node], host, address, self._on_socket), self._token)
