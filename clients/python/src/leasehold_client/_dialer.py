"""Opens TCP and TLS connections to one IP address."""

from __future__ import annotations

import asyncio
import socket
from typing import Callable, Tuple

from ._addresses import Node
from ._resolver import Address, Host

Stream = Tuple[asyncio.StreamReader, asyncio.StreamWriter]


class ConnectFailed(Exception):
    """No connection was established, so the request can be retried on another address of the same host."""

    def __init__(self, error: Exception) -> None:
        super().__init__(str(error))
        self.error = error


class Dialer:
    def __init__(self, node: Node, host: Host, address: Address, on_socket: Callable[[socket.socket], None]) -> None:
        """`on_socket` registers each socket, so that a forked child can close it."""
        self.node = node
        self._host, self._address, self._on_socket = host, address, on_socket

    async def connect(self) -> Stream:
        self._host.refresh()
        family, address = self._address
        sock = None
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
            self._on_socket(sock)
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.get_running_loop().sock_connect(sock, address)
            name = self.node.host.rstrip(".") if self.node.tls else None  # Certificates have no trailing dot.
            return await asyncio.open_connection(sock=sock, ssl=self.node.tls, server_hostname=name)
        except BaseException as error:
            if sock:
                sock.close()
            if isinstance(error, Exception):
                raise ConnectFailed(error) from None
            raise
