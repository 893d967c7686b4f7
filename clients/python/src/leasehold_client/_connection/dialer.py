"""Opens TCP and TLS connections to one IP address."""

from __future__ import annotations

import asyncio
import socket
from typing import Callable, Optional, Tuple

from .._common.timeouts import with_timeout
from .._selection.constants import CONNECT_TIMEOUT_MS
from .resolver import Address, Host

Stream = Tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Dialer:
    def __init__(self, host: Host, address: Optional[Address], on_socket: Callable[[socket.socket], None]) -> None:
        """`address` is None for a host that is not resolved yet. `on_socket` registers each socket, so that a forked child can close it."""
        self.host, self.address, self._on_socket = host, address, on_socket

    async def connect(self) -> Stream:
        self.host.refresh()
        node, sock = self.host.node, await with_timeout(self._connect_socket(), CONNECT_TIMEOUT_MS, "the connection attempt timed out")
        try:
            name = node.host.rstrip(".") if node.tls else None  # Certificates have no trailing dot.
            return await asyncio.open_connection(sock=sock, ssl=node.tls, server_hostname=name)
        except BaseException:
            sock.close()
            raise

    async def _connect_socket(self) -> socket.socket:
        assert self.address
        family, address = self.address
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            self._on_socket(sock)
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.get_running_loop().sock_connect(sock, address)
            return sock
        except BaseException:
            sock.close()
            raise
