"""A server with its own host and disk. The clients run on the trial's host."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from pathlib import Path

from launcher import cluster, processes
from launcher.cluster import Address
from launcher.hosts import SCRATCH, add_host, address_of
from launcher.processes import output

# As in deploy/systemd/leasehold.service.
STOP_TIMEOUT_S = 20
REQUEST_TIMEOUT_S = 3
# Of both systems, as an nftables range.
PORTS = "7400-7402"

until = partial(processes.until, interval_s=0.25)


class SetupError(Exception):
    """The trial did not reach the state that it is meant to measure."""


class Node(cluster.Node):
    def __init__(self, number: int, logs: Path) -> None:
        self.address = ip = address_of(number)
        super().__init__(number, logs, Address(ip, 7400), Address(ip, 7401), Address(ip, 7402))
        self.disk, self.timeout_s = SCRATCH / self.name, REQUEST_TIMEOUT_S
        self.enter_network = add_host(self.name, ip)

    async def create_disk(self) -> None:
        """The image is in memory, so that concurrent trials do not compete for one disk."""
        await output(*f"mkfs.ext4 -q -m 0 -b 4096 {self.disk}.img 2G".split())
        await output(*f"mount -o loop,noinit_itable,X-mount.mkdir {self.disk}.img {self.disk}".split())

    async def stop_or_kill(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        try:
            await asyncio.wait_for(self.stop(), timeout_s)
        except TimeoutError:
            # There is no wait for the exit, because a process cannot exit while its disk hangs.
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()


async def create_nodes(count: int, logs: Path) -> list[Node]:
    nodes = [Node(number, logs) for number in range(1, count + 1)]
    for node in nodes:
        await node.create_disk()
    return nodes
