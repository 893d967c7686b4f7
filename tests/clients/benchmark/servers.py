"""Runs Leasehold, Redis, the Redis servers of Redlock, and etcd on loopback, each with every write synced to disk."""

from __future__ import annotations

import asyncio
import http.client
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

from harness.checks import Failure, Hang, until
from harness.cluster import Cluster
from launcher.cluster import Address, reserve_addresses
from launcher.processes import kill, start_logged

from .rows import SYSTEMS

NODES = range(3)


def is_healthy(etcd_address: Address) -> bool:
    connection = http.client.HTTPConnection(*etcd_address, timeout=5)
    try:
        connection.request("GET", "/health")
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def is_listening(address: Address) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


class Servers:
    """The servers are killed when `cleanup` closes."""

    def __init__(self, cleanup: AsyncExitStack, directory: Path) -> None:
        self._cleanup, self._directory = cleanup, directory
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
        if server not in self.clusters:
            return list(map(str, self._addresses[server]))
        nodes, leader = self.clusters[server].nodes, await self.clusters[server].leader()
        follower = leader.number % len(NODES)
        if SYSTEMS[system].library == "redis":
            return [str((nodes[follower] if "follower" in system else leader).redis)]
        # A follower comes first, so the client has to find the leader.
        return [str(node.http) for node in nodes[follower:] + nodes[:follower]]

    def check(self) -> None:
        """Fails if a server has exited: figures from two nodes must not pass for those from three."""
        for server, nodes in self._nodes.items():
            for process, log in nodes:
                if process.returncode is not None:
                    raise Failure(f"{server} exited with status {process.returncode}:\n{log.read_text()[-2000:]}")

    async def _start_leasehold(self, server: str, binary: str) -> None:
        self.clusters[server] = cluster = Cluster(Path(binary), self._directory / server, secure=False)
        await cluster.start(len(NODES), self._cleanup, "--redis-listen=127.0.0.1:0", default_timeouts=True)
        self._nodes[server] = [(node.process, node.log) for node in cluster.nodes]

    async def _start_redis(self, server: str, binary: str) -> None:
        self._addresses[server] = reserve_addresses(len(NODES) if server == "Redlock" else 1)
        durable = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        for host, port in self._addresses[server]:
            (directory := self._directory / f"{server}-{port}").mkdir()
            await self._spawn(server, [binary, "--bind", host, "--port", str(port), "--dir", str(directory), *durable])
        await self._wait(server, is_listening)

    async def _start_etcd(self, server: str, binary: str) -> None:
        addresses = reserve_addresses(2 * len(NODES))
        self._addresses[server], peers = addresses[::2], addresses[1::2]
        members = ",".join(f"{node}=http://{peers[node]}" for node in NODES)
        for node in NODES:
            command = [binary, f"--name={node}", f"--data-dir={self._directory}/etcd-{node}", f"--initial-cluster={members}"]
            command += [f"--{flag}-client-urls=http://{self._addresses[server][node]}" for flag in ("listen", "advertise")]
            command += [f"--{flag}-peer-urls=http://{peers[node]}" for flag in ("listen", "initial-advertise")]
            await self._spawn(server, command)
        await self._wait(server, is_healthy)

    async def _spawn(self, server: str, command: list[str]) -> None:
        nodes = self._nodes.setdefault(server, [])
        log = self._directory / f"{server}-{len(nodes)}.log"
        process = await start_logged(log, *command)
        self._cleanup.push_async_callback(kill, process)
        nodes.append((process, log))

    async def _wait(self, server: str, is_ready: Callable[[Address], bool]) -> None:
        def are_ready() -> bool:
            self.check()
            return all(map(is_ready, self._addresses[server]))

        try:
            await until(f"{server} is ready", are_ready, 0.1)
        except Hang as error:
            _, log = self._nodes[server][0]
            raise Failure(f"{error}:\n{log.read_text()[-2000:]}") from None
