"""A cluster on loopback, whose nodes and faults come from `leasehold local-cluster`, the program behind cluster.sh."""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import signal
import socket
from pathlib import Path

from . import processes
from .cluster import Address, Cluster, Node, reserve_port
from .processes import CommandError, bounded, output, until

# Above the ephemeral ports of Linux, and apart from the ports of the Rust tests.
FIRST_PORTS = range(61_000, 65_400, 10)


class LocalNode(Node):
    """Its process is no child of this one, so it has a `pid` but no `process`."""

    def __init__(self, cluster: LocalCluster, number: int, ports: range) -> None:
        grpc, peer, http, redis = (Address("127.0.0.1", port) for port in ports)
        super().__init__(number, cluster.directory, grpc, peer, http, redis, timeout_s=processes.DEADLINE_S)
        self._cluster = cluster

    @property
    def pid(self) -> int:
        return int((self.directory / f"{self.name}.pid").read_text())

    def _is_running(self) -> bool:
        try:
            status = Path(f"/proc/{self.pid}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return False
        # A process keeps its ports and files until its last thread has exited.
        return "State:\tZ" not in status or "Threads:\t1\n" not in status

    def require_running(self) -> None:
        if not self._is_running():
            raise CommandError(f"{self.name} has exited: {self.log.read_text()[-3000:]}")

    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        """The node ends with its cluster, not with `cleanup`."""
        await self._cluster.verb("restart", str(self.number))

    async def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if how == signal.SIGKILL:
            return await self._cluster.verb("kill", str(self.number))
        # No verb stops a single node gracefully and leaves it down.
        os.kill(self.pid, how)
        await until(f"{self.name} exits", lambda: not self._is_running())


class LocalCluster(Cluster):
    def __init__(self, binary: Path, directory: Path) -> None:
        super().__init__(binary, directory, [])

    async def up(self, size: int, cleanup: contextlib.AsyncExitStack) -> None:
        """Starts nodes with default settings, and returns once they are ready.

        The nodes have their own sessions, so they outlive this process unless it closes `cleanup`.
        """
        ports = _reserve_ports(size, cleanup)
        self.nodes = [LocalNode(self, number, own) for number, own in enumerate(ports, 1)]
        cleanup.push_async_callback(self._wipe, size)
        await self.verb("up", str(size), LEASEHOLD_LOCAL_PORT=str(ports[0].start))
        await self.until_ready()

    async def verb(self, *words: str, **variables: str) -> None:
        """Runs a verb of cluster.sh, such as `isolate 2` or `heal`. Returns once it is in effect."""
        done = output(self.binary, "local-cluster", *words, cwd=None, LEASEHOLD_LOCAL_DIR=str(self.directory), **variables)
        await bounded(f"`cluster.sh {' '.join(words)}` is in effect", done)

    async def _wipe(self, size: int) -> None:
        """Kills whichever nodes still run. `down` would wait for a graceful stop."""
        # If `up` has failed early, there is no cluster.
        if (self.directory / "nodes").exists():
            await self.verb("wipe", *map(str, range(1, size + 1)))


def _reserve_ports(size: int, cleanup: contextlib.AsyncExitStack) -> list[range]:
    """Returns the ports of each node, laid out as `cluster.sh help` describes."""
    for first in random.sample(FIRST_PORTS, len(FIRST_PORTS)):
        ports = [range(start, start + 4) for start in range(first, first + 10 * size, 10)]
        with contextlib.ExitStack() as reserved, contextlib.suppress(OSError):
            for port in itertools.chain(*ports):
                reserve_port(reserved.enter_context(socket.socket()), port)
            cleanup.enter_context(reserved.pop_all())
            return ports
    raise CommandError(f"found no free ports for {size} nodes from {FIRST_PORTS.start} on")
