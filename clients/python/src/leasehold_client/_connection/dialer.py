"""Opens TCP and TLS connections to one IP address."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from .._common.timeouts import with_timeout
from .._selection.constants import CONNECT_TIMEOUT_MS
from .resolver import Address, Host

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Dialer:
    def __init__(self, host: Host, address: Address | None, on_socket: Callable[[socket.socket], None]) -> None:
        """`address` is None for a host that is not resolved yet. `on_socket` registers each socket, so that a forked child can close it."""
        self.host, self.address, self._on_socket = host, address, on_socket

    async def connect(self) -> Stream:
        self.host.refresh()
        node, attempt = self.host.node, asyncio.ensure_future(self._connect_socket())
        try:
            sock = await with_timeout(attempt, CONNECT_TIMEOUT_MS, "the connection attempt timed out")
        except BaseException:
            if attempt.done() and not attempt.cancelled() and not attempt.exception():  # It succeeded just before the cancellation.
                attempt.result().close()
            raise
        try:
            name = node.host.rstrip(".") if node.tls else None  # Certificates have no trailing dot.
            return await asyncio.open_connection(sock=sock, ssl=node.tls, server_hostname=name)
        except BaseException:
            # The socket now belongs to a transport, and only that may close it. If a TLS handshake has completed just before the
            # cancellation, the transport waits up to 30 s for the peer to end the session. The event loop would meanwhile reject every
            # new socket that reuses the closed file descriptor. A shutdown keeps the descriptor, and makes the transport close it at once.
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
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
