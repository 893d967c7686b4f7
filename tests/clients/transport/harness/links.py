"""Relays the connections between nodes, so that a node can be cut off from its peers without root."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from pathlib import Path


def _owns_socket(pid: int, ip: str, port: int) -> bool:
    address = f"{socket.inet_aton(ip)[::-1].hex()}:{port:04x}".upper()
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines() if address in line)
    names = {f"socket:[{row[9]}]" for row in rows if row[1] == address}
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            if os.readlink(descriptor) in names:
                return True
    return False


class Links:
    def __init__(self, cleanup: contextlib.AsyncExitStack) -> None:
        self._cleanup = cleanup
        self._isolated: tuple[int, int] | None = None
        # Whether each connection is cut, by the number of its target and its source address.
        self._is_cut: dict[tuple[int, str, int], bool] = {}
        self._healed = asyncio.Event()
        cleanup.callback(self.heal)

    async def relay(self, number: int, address: str) -> str:
        """Returns the address at which the other nodes reach this node."""
        ip, port = address.split(":")

        async def forward(key: tuple[int, str, int], source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            with contextlib.closing(target), contextlib.suppress(OSError):
                while data := await source.read(65536):
                    if self._is_cut[key]:
                        await self._healed.wait()
                        return
                    target.write(data)

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            source_ip, source_port = writer.get_extra_info("peername")
            key = (number, source_ip, source_port)
            self._is_cut[key] = self._involves_isolated_node(*key)
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                node_reader, node_writer = await asyncio.open_connection(ip, int(port))
                await asyncio.gather(forward(key, reader, node_writer), forward(key, node_reader, writer))
            del self._is_cut[key]

        server = await asyncio.start_server(serve, ip, 0)
        self._cleanup.callback(server.close)
        return f"{ip}:{server.sockets[0].getsockname()[1]}"

    def _involves_isolated_node(self, number: int, ip: str, port: int) -> bool:
        return self._isolated is not None and (number == self._isolated[0] or _owns_socket(self._isolated[1], ip, port))

    def isolate(self, number: int, pid: int) -> None:
        """Silently drops everything that the node sends to its peers or receives from them."""
        self._isolated = number, pid
        self._healed.clear()
        self._is_cut.update({key: self._involves_isolated_node(*key) for key in self._is_cut})

    def heal(self) -> None:
        self._isolated = None
        self._healed.set()
