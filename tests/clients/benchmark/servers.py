"""Runs Leasehold, Redis, the Redis servers of Redlock, and etcd on loopback, each with every write synced to disk."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack
from pathlib import Path

from harness.checks import Failure, until
from harness.cluster import Cluster
from launcher.cluster import Address, Node, reserve_addresses
from launcher.etcd import etcd_command
from launcher.processes import kill, start_logged

from .rows import SYSTEMS

NODES = range(3)


def is_listening(address: Address) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


class Servers:
    """The servers are killed when `cleanup` closes. If `secure`, Leasehold uses TLS and tokens, and etcd uses TLS."""

    def __init__(self, cleanup: AsyncExitStack, directory: Path, secure: bool = False) -> None:
        self._cleanup, self._directory, self._secure = cleanup, directory, secure
        self._etcd: list[Node] = []
        self._addresses: dict[str, list[Address]] = {}
        self.clusters: dict[str, Cluster] = {}
        # Each node's process and log, by server.
        self._nodes: dict[str, list[tuple[asyncio.subprocess.Process, Path]]] = {}

    async def start(self, binaries: dict[str, str]) -> None:
        """Starts the servers that `binaries` names, and waits until they are ready."""
        start = {"Redis": self._start_redis, "Redlock": self._start_redis, "etcd": self._start_etcd}
        for server, binary in binaries.items():
            await start.get(server, self._start_leasehold)(server, binary)

    def pids(self, server: str) -> list[int]:
        return [process.pid for process, _ in self._nodes[server]]

    async def addresses(self, system: str) -> list[str]:
        """Returns the addresses that a client of this system is configured with."""
        server = SYSTEMS[system].server
        if server == "etcd":
            return [f"https://{node.grpc}" if self._secure else str(node.http) for node in self._etcd]
        if server not in self.clusters:
            return list(map(str, self._addresses[server]))
        nodes, leader = self.clusters[server].nodes, await self.clusters[server].leader()
        follower = leader.number % len(NODES)
        if SYSTEMS[system].library == "redis":
            return [str((nodes[follower] if "follower" in system else leader).redis)]
        if SYSTEMS[system].library == "grpc":
            return [str(node.grpc) for node in nodes]
        # A follower comes first, so the client has to find the leader.
        return [str(node.http) for node in nodes[follower:] + nodes[:follower]]

    async def credentials(self, server: str) -> dict[str, str]:
        """Returns the environment variables that a client of this server needs."""
        if not self._secure or server not in self.clusters:
            return {}
        cluster = self.clusters[server]
        token = await cluster.cli("access", "grant", "benchmark", "--namespace", "default")
        return {"LEASEHOLD_TLS_CA": str(cluster.ca), "LEASEHOLD_TOKEN": token}

    async def leader(self, server: str) -> Node:
        if server in self.clusters:
            return await self.clusters[server].leader()
        leaders: list[Node] = []

        async def is_known() -> bool:
            leaders.extend([node for node in self._etcd if (await node.metrics()).get("etcd_server_is_leader") == "1"])
            return bool(leaders)

        await until(f"{server} has a leader", is_known, 0.1)
        return leaders[0]

    def check(self, ignored: asyncio.subprocess.Process | None = None) -> None:
        """Fails if a server has exited: figures from two nodes must not pass for those from three."""
        for server, nodes in self._nodes.items():
            for process, log in nodes:
                if process.returncode is not None and process is not ignored:
                    raise Failure(f"{server} exited with status {process.returncode}:\n{log.read_text()[-2000:]}")

    async def _start_leasehold(self, server: str, binary: str) -> None:
        self.clusters[server] = cluster = Cluster(Path(binary), self._directory / server, secure=self._secure)
        await cluster.start(len(NODES), self._cleanup, redis=True, default_timeouts=True)
        self._nodes[server] = [(node.process, node.log) for node in cluster.nodes]

    async def _start_redis(self, server: str, binary: str) -> None:
        self._addresses[server] = reserve_addresses(len(NODES) if server == "Redlock" else 1)
        durable = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        self._nodes[server] = []
        for host, port in self._addresses[server]:
            (directory := self._directory / f"{server}-{port}").mkdir()
            log = directory / "log"
            process = await start_logged(log, binary, "--bind", host, "--port", str(port), "--dir", directory, *durable)
            self._cleanup.push_async_callback(kill, process)
            self._nodes[server].append((process, log))

        def are_listening() -> bool:
            self.check()
            return all(map(is_listening, self._addresses[server]))

        await until(f"{server} is ready", are_listening, 0.1)

    async def _start_etcd(self, server: str, binary: str) -> None:
        (directory := self._directory / server).mkdir()
        ports = [reserve_addresses(3) for _ in NODES]
        self._etcd = nodes = [Node(number, directory, grpc, peer, http) for number, (grpc, peer, http) in enumerate(ports)]
        for node in nodes:
            node.command = etcd_command(binary, node, nodes, self._secure)
            await node.start(self._cleanup)
        self._nodes[server] = [(node.process, node.log) for node in nodes]

        async def are_healthy() -> bool:
            self.check()
            return all([(await node.request("/health"))[0] == 200 for node in nodes])

        await until(f"{server} is ready", are_healthy, 0.1)
