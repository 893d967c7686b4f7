"""A server with its own network namespace and disk. The namespace of the trial routes between servers and runs the clients."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from pathlib import Path

from launcher import cluster, processes
from launcher.cluster import Address
from launcher.processes import output

# A tmpfs that ends with the trial. The disk images are in it, so that concurrent trials do not compete for one disk.
SCRATCH = Path("/run")
# As in deploy/systemd/leasehold.service.
STOP_TIMEOUT_S = 20
REQUEST_TIMEOUT_S = 3

until = partial(processes.until, interval_s=0.25)


class SetupError(Exception):
    """The trial did not reach the state that it is meant to measure."""


class Node(cluster.Node):
    def __init__(self, number: int, logs: Path, http_port: int) -> None:
        self.address = ip = f"10.77.{number}.2"
        super().__init__(number, logs, Address(ip, 7400), Address(ip, 7401), Address(ip, http_port))
        self.disk, self.timeout_s = SCRATCH / self.name, REQUEST_TIMEOUT_S
        self.enter_network = ["nsenter", f"--net=/run/netns/{self.name}"]

    async def create(self) -> None:
        name, router = self.name, f"10.77.{self.number}.1"
        for command in (
            f"ip netns add {name}",
            # Without segmentation offload, the firewall sees packets of the size that they have on a wire.
            f"ip link add {name} up gso_max_segs 1 type veth peer name eth0 gso_max_segs 1 netns {name}",
            f"ip addr add {router}/24 dev {name}",
            f"ip -n {name} addr add {self.address}/24 dev eth0",
            f"ip -n {name} link set lo up",
            f"ip -n {name} link set eth0 up",
            f"ip -n {name} route add default via {router}",
            f"mkfs.ext4 -q -m 0 -b 4096 {self.disk}.img 2G",
            f"mount -o loop,noinit_itable,X-mount.mkdir {self.disk}.img {self.disk}",
        ):
            await output(*command.split())

    async def stop_or_kill(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        try:
            await asyncio.wait_for(self.stop(), timeout_s)
        except asyncio.TimeoutError:
            # There is no wait for the exit, because a process cannot exit while its disk hangs.
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()


async def create_nodes(count: int, logs: Path, http_port: int) -> list[Node]:
    await output("mount", "-t", "tmpfs", "tmpfs", SCRATCH)
    await output("ip", "link", "set", "lo", "up")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    nodes = [Node(number, logs, http_port) for number in range(1, count + 1)]
    for node in nodes:
        await node.create()
    return nodes
