"""The configured nodes, and the choice of the one at which new holds start."""

from __future__ import annotations

import asyncio
import math
import random
import socket
from functools import partial
from typing import Callable, Iterator, Optional, Sequence

from . import _limits
from ._addresses import Node
from ._call import Call
from ._dialer import Dialer
from ._endpoint import REPLACE_S, Endpoint
from ._limits import Turns
from ._names import Address, Host
from ._releases import Releases
from ._route import Route
from ._token import Token

# Nodes move to other addresses, also those to which there is no connection now.
LOOK_UP_S = 60.0
SEARCH_PAUSE_S_MIN, SEARCH_PAUSE_S_MAX = 1.0, 30.0


class Cluster:
    """All but the constructor is for the thread of the engine."""

    def __init__(self, nodes: Sequence[Node], token: Token, on_socket: Callable[[socket.socket], None]) -> None:
        self.nodes = nodes
        self.first = random.randrange(len(nodes))
        """The node at which new holds start."""
        self.is_at_leader = False
        """Whether that node reports that it is the leader."""
        self.starting = Turns(_limits.STARTING_PLAIN_MAX)
        self.long_polls = Turns(_limits.LONG_POLLS_MAX)
        self.releases = Releases()
        self.next_notice_at = 0.0
        """When the next long wait may be reported, by the clock of the event loop."""
        self._token, self._on_socket = token, on_socket
        self._routes = [Route(Host(node.host, node.port), partial(self._new_endpoint, number)) for number, node in enumerate(nodes)]
        self._look_up_at_ms = -math.inf
        self._is_proven = False
        """Whether `first` has served a request since it was chosen."""
        self._search: Optional[asyncio.TimerHandle] = None
        self._search_pause_s = SEARCH_PAUSE_S_MIN

    def send(self, node: int, call: Call) -> None:
        if call.request.sent >= self._look_up_at_ms:
            self._look_up_at_ms = call.request.sent + LOOK_UP_S * 1000
            for route in self._routes:
                route.host.refresh()
        self._routes[node].send(call)

    def is_plain(self, node: int) -> bool:
        endpoints = self._routes[node].endpoints()
        return bool(endpoints) and endpoints[0].is_plain

    def in_use(self) -> Optional[Endpoint]:
        endpoints = self._routes[self.first].endpoints()
        return endpoints[0] if endpoints else None

    def close(self) -> None:
        for endpoint in self._endpoints():
            endpoint.close()

    def on_message(self, endpoint: Endpoint, is_leader: bool) -> None:
        if is_leader and not self.is_at_leader and asyncio.get_running_loop().time() >= endpoint.failed_at + REPLACE_S:
            self._move_to(endpoint)
        if endpoint is not self.in_use():
            if endpoint.channel and not endpoint.channel.calls:
                endpoint.close()
            return
        self.is_at_leader = is_leader
        if self.starting.limit != _limits.STARTING_MAX:
            self.starting.limit = _limits.STARTING_MAX
            self.long_polls.admit_all()
        if not is_leader and self._search is None:
            self._search_leader()

    def on_success(self, endpoint: Endpoint) -> None:
        if not self._is_proven and not self.is_at_leader:
            self.first = endpoint.node
        if endpoint is not self.in_use():
            return
        self._is_proven = True
        if endpoint.is_plain:
            self.starting.limit, self.is_at_leader = _limits.STARTING_PLAIN_MAX, False
        elif self.is_at_leader:
            # The pause keeps growing while a node claims to be the leader but serves no request.
            self._search_pause_s = SEARCH_PAUSE_S_MIN
            if self._search:
                self._search.cancel()
                self._search = None

    def on_fault(self, endpoint: Endpoint) -> None:
        if endpoint is self.in_use():
            self.first = (self.first + 1) % len(self.nodes)
            self.is_at_leader = self._is_proven = False
        self._routes[endpoint.node].avoid(endpoint)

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

    def _search_leader(self) -> None:
        """Connects to all other addresses. Their first messages arrive at `on_message`."""
        current, self._search = self.in_use(), None
        if self.is_at_leader or current is None or current.channel is None:
            return
        for endpoint in self._endpoints():
            if endpoint is not current:
                if endpoint.channel and endpoint.channel.is_open and not endpoint.channel.calls:
                    endpoint.close()  # An idle connection would not report a change of leader.
                endpoint.upgrade()
        self._search = asyncio.get_running_loop().call_later(self._search_pause_s, self._search_leader)
        self._search_pause_s = min(self._search_pause_s * 2, SEARCH_PAUSE_S_MAX)

    def _endpoints(self) -> Iterator[Endpoint]:
        for route in self._routes:
            yield from route.endpoints()

    def _new_endpoint(self, node: int, host: Host, address: Address) -> Endpoint:
        return Endpoint(self, node, Dialer(self.nodes[node], host, address, self._on_socket), self._token)
