"""The IP addresses of one configured node, in order of preference."""

from __future__ import annotations

import asyncio
from typing import Callable, Dict, List

from ._call import Call
from ._endpoint import Endpoint
from ._resolver import Address, Addresses, Host


class Route:
    def __init__(self, host: Host, new_endpoint: Callable[[Host, Address], Endpoint]) -> None:
        self.host = host
        self._new_endpoint = new_endpoint
        self._addresses: Addresses = []
        self._by_address: Dict[Address, Endpoint] = {}
        self._order: List[Endpoint] = []

    def endpoints(self) -> List[Endpoint]:
        """Returns the endpoints, preferred one first. The list is empty until the host name is resolved."""
        if self._addresses is not self.host.cached:
            self._update()
        return self._order

    def send(self, call: Call) -> None:
        endpoints = self.endpoints()
        if endpoints:
            endpoints[0].send(call)
        else:
            call.transport = _LookupTransport(asyncio.get_running_loop().create_task(self._resolve_and_send(call)))

    def prefer(self, endpoint: Endpoint) -> None:
        self._order.sort(key=lambda other: other is not endpoint)

    def deprioritize(self, endpoint: Endpoint) -> None:
        self._order.sort(key=lambda other: other is endpoint)

    def _update(self) -> None:
        self._addresses = self.host.cached
        for address in set(self._by_address) - set(self._addresses):
            removed = self._by_address.pop(address)
            self._order.remove(removed)
            removed.close()
        for address in self._addresses:
            if address not in self._by_address:
                self._by_address[address] = self._new_endpoint(self.host, address)
                self._order.append(self._by_address[address])

    async def _resolve_and_send(self, call: Call) -> None:
        try:
            await self.host.addresses()
        except OSError as error:
            call.sender.on_failure(call, error)
        else:
            self.send(call)


class _LookupTransport:
    """The transport of a request that is waiting for a DNS lookup."""

    def __init__(self, task: "asyncio.Task[None]") -> None:
        self._task = task

    def cancel(self, call: Call) -> None:
        self._task.cancel()

    def on_overdue(self, call: Call) -> None:
        pass
