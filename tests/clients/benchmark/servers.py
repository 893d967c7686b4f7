"""Runs Leasehold, Redis and etcd on loopback, each with every write synced to disk."""

from __future__ import annotations

import http.client
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from .build import ENVIRONMENT
from .rows import SYSTEMS

NODES = range(3)
START_SECONDS_MAX = 60
LISTENERS = ["grpc", "peer", "http", "redis-port", "etcd", "etcd-peer", "redis"]


def free_addresses() -> dict[str, list[str]]:
    """Returns one address per listener and node."""
    with ExitStack() as stack:

        def reserve() -> str:
            return f"127.0.0.1:{stack.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}"

        return {listener: [reserve() for _ in NODES] for listener in LISTENERS}


def get(address: str, path: str) -> str:
    """Returns the body of a successful response, or an empty string."""
    connection = http.client.HTTPConnection(address, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else ""
    except (OSError, http.client.HTTPException):
        return ""
    finally:
        connection.close()


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


class Servers:
    """Starts the servers that `binaries` names, and waits until they are ready. They are killed when the stack closes."""

    def __init__(self, stack: ExitStack, directory: Path, binaries: dict[str, str]) -> None:
        self._stack, self._directory = stack, directory
        self._addresses = free_addresses()
        self._processes: dict[str, list[subprocess.Popen[bytes]]] = {server: [] for server in binaries}
        start = {"Leasehold": self._start_leasehold, "Redis": self._start_redis, "etcd": self._start_etcd}
        for server, binary in binaries.items():
            start[server](binary)

    def pids(self, server: str) -> list[int]:
        return [process.pid for process in self._processes[server]]

    def addresses(self, system: str) -> list[str]:
        """Returns the addresses that a client of this system is configured with."""
        if SYSTEMS[system].server != "Leasehold":
            return self._addresses["etcd"] if system == "etcd" else self._addresses["redis"][:1]
        leader = self.leader()
        follower = (leader + 1) % len(NODES)
        if SYSTEMS[system].library == "redis":
            return [self._addresses["redis-port"][leader if system == "redis-port" else follower]]
        # A follower comes first, so the client has to find the leader.
        return self._addresses["http"][follower:] + self._addresses["http"][:follower]

    def leader(self) -> int:
        leaders: list[int] = []

        def find() -> bool:
            metrics = [get(address, "/metrics") for address in self._addresses["http"]]
            leaders[:] = [node for node in NODES if re.search(r"^leasehold_leads 1", metrics[node], re.MULTILINE)]
            return len(leaders) == 1

        self._wait("Leasehold", find)
        return leaders[0]

    def check(self) -> None:
        """Exits if a server has exited: figures from two nodes must not pass for those from three."""
        for server, processes in self._processes.items():
            for node, process in enumerate(processes):
                if process.poll() is not None:
                    sys.exit(f"{server} exited with status {process.returncode}:\n{self._log(server, node).read_text()[-2000:]}")

    def _start_leasehold(self, binary: str) -> None:
        peers = ",".join(f"{node + 1}={self._addresses['peer'][node]}" for node in NODES)
        flags = {"--listen": "grpc", "--peer-listen": "peer", "--http-listen": "http", "--redis-listen": "redis-port"}
        for node in NODES:
            command = [binary, "serve", "--bootstrap", f"--node-id={node + 1}", f"--data-dir={self._directory}/leasehold-{node}"]
            command += [f"--peers={peers}", *(f"{flag}={self._addresses[listener][node]}" for flag, listener in flags.items())]
            self._spawn("Leasehold", command)
        self._wait("Leasehold", lambda: all(get(address, "/readyz") for address in self._addresses["http"]))

    def _start_redis(self, binary: str) -> None:
        address = self._addresses["redis"][0]
        host, port = address.split(":")
        durable = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        self._spawn("Redis", [binary, "--bind", host, "--port", port, "--dir", str(self._directory), *durable])
        self._wait("Redis", lambda: is_listening(address))

    def _start_etcd(self, binary: str) -> None:
        peers = ",".join(f"{node}=http://{self._addresses['etcd-peer'][node]}" for node in NODES)
        flags = {"--listen-client-urls": "etcd", "--advertise-client-urls": "etcd"}
        flags |= {"--listen-peer-urls": "etcd-peer", "--initial-advertise-peer-urls": "etcd-peer"}
        for node in NODES:
            command = [binary, f"--name={node}", f"--data-dir={self._directory}/etcd-{node}", f"--initial-cluster={peers}"]
            self._spawn("etcd", command + [f"{flag}=http://{self._addresses[listener][node]}" for flag, listener in flags.items()])
        self._wait("etcd", lambda: all(get(address, "/health") for address in self._addresses["etcd"]))

    def _log(self, server: str, node: int) -> Path:
        return self._directory / f"{server}-{node}.log"

    def _spawn(self, server: str, command: list[str]) -> None:
        with self._log(server, len(self._processes[server])).open("w") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=ENVIRONMENT)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self._processes[server].append(process)

    def _wait(self, server: str, is_ready: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_SECONDS_MAX
        while not is_ready():
            self.check()
            if time.monotonic() > deadline:
                sys.exit(f"{server} is not ready after {START_SECONDS_MAX} s:\n{self._log(server, 0).read_text()[-2000:]}")
            time.sleep(0.1)
