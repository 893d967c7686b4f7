"""Relays the connections between nodes, so that a node can be cut off from its peers without root."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from pathlib import Path

from launcher.cluster import Address


def _local_addresses(pid: int) -> set[tuple[str, int]]:
    """Returns the local addresses of a process's sockets. It can take over 100 ms."""
    names = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            names.add(os.readlink(descriptor))
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:])
    addresses = (row[1].split(":") for row in rows if f"socket:[{row[9]}]" in names)
    return {(socket.inet_ntoa(bytes.fromhex(ip)[::-1]), int(port, 16)) for ip, port in addresses}


class Links:
    def __init__(self, cleanup: contextlib.AsyncExitStack) -> None:
        self._cleanup = cleanup
        self._isolated: tuple[int, int] | None = None
        # Whether each connection is cut, by the number of its target and its source address.
        self._is_cut: dict[tuple[int, str, int], bool] = {}
        self._healed = asyncio.Event()
        cleanup.callback(self.heal)

    async def relay(self, number: int, address: Address) -> Address:
        """Returns the address at which the other nodes reach this node."""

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
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                self._is_cut[key] = False
                if isolated := self._isolated:
                    is_cut = number == isolated[0] or key[1:] in await asyncio.to_thread(_local_addresses, isolated[1])
                    self._is_cut[key] = is_cut
                node_reader, node_writer = await asyncio.open_connection(*address)
                await asyncio.gather(forward(key, reader, node_writer), forward(key, node_reader, writer))
            self._is_cut.pop(key, None)

        server = await asyncio.start_server(serve, address.ip, 0)
        self._cleanup.callback(server.close)
        return Address(*server.sockets[0].getsockname())

    def isolate(self, number: int, pid: int) -> None:
        """Silently drops everything that the node sends to its peers or receives from them."""
        self._isolated = number, pid
        self._healed.clear()
        sources = _local_addresses(pid)
        self._is_cut.update({key: key[0] == number or key[1:] in sources for key in self._is_cut})

    def heal(self) -> None:
        self._isolated = None
        self._healed.set()
