"""The addresses, command lines and processes of the nodes of a cluster.

A rig that only needs a cluster and its faults uses `local`. The nodes here are children of the rig, for what cluster.sh
cannot do: hosts and disks of their own, the manual's own commands, and restarts as under systemd. They also serve where
CPU time matters, because a node of cluster.sh polls for faults and relays its connections to peers.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import json
import os
import signal
import socket
import ssl
from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from .processes import CommandError, Word, bounded, kill, output, start_logged, until

ROOT = Path(__file__).resolve().parents[4]
# As in deploy/systemd/leasehold.service.
RESTART_DELAY_S = 3


def find_binary(profile: str) -> Path:
    return Path(os.environ.get("LEASEHOLD_BIN") or Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), profile, "leasehold"))


class Address(NamedTuple):
    ip: str
    port: int

    def __str__(self) -> str:
        return f"[{self.ip}]:{self.port}" if ":" in self.ip else f"{self.ip}:{self.port}"


def reserve_port(reserved: socket.socket, port: int) -> None:
    # In this order, the bind fails for a port that is already reserved.
    reserved.bind(("127.0.0.1", port))
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def reserve_addresses(count: int) -> list[Address]:
    """Returns ports on 127.0.0.1 that stay bound until this process exits. On Linux, a server with SO_REUSEADDR can listen on them."""
    sockets = [socket.socket() for _ in range(count)]
    for reserved in sockets:
        reserve_port(reserved, 0)
        atexit.register(reserved.close)
    return [Address(*reserved.getsockname()) for reserved in sockets]


@dataclass(eq=False)
class Node:
    number: int
    # Contains the log, and by default the data directory.
    directory: Path
    grpc: Address
    peer: Address
    http: Address
    redis: Address | None = None
    # A command that runs its arguments in the node's network namespace.
    enter_network: Sequence[Word] = ()
    command: Sequence[Word] = ()
    tls: ssl.SSLContext | None = None
    # Of each HTTP request.
    timeout_s: float = 10
    process: asyncio.subprocess.Process = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self.name = f"node-{self.number}"
        self.log, self.disk = self.directory / f"{self.name}.log", self.directory / self.name
        # Of the processes that exited under `supervise`.
        self.exit_codes: list[int] = []
        self._supervisor: asyncio.Task[None] | None = None

    @property
    def pid(self) -> int:
        return self.process.pid

    async def start(self, cleanup: contextlib.AsyncExitStack) -> None:
        self.process = await start_logged(self.log, *self.enter_network, *self.command)
        cleanup.push_async_callback(kill, self.process)

    def supervise(self, final_codes: Container[int] = (), new_session: bool = False) -> None:
        """Starts the node, and restarts it as systemd does. The caller must stop it, or run in its own PID namespace."""

        async def run() -> None:
            while True:
                self.process = await start_logged(self.log, *self.enter_network, *self.command, new_session=new_session)
                self.exit_codes.append(await self.process.wait())
                if self.exit_codes[-1] in final_codes:
                    return
                await asyncio.sleep(RESTART_DELAY_S)

        self._supervisor = asyncio.create_task(run())

    async def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Fails if the node has already exited, unless it is supervised."""
        if self._supervisor:
            self._supervisor.cancel()
            if self.process.returncode is not None:
                return
        self.process.send_signal(how)
        await bounded(f"{self.name} exits", self.process.wait())

    def require_running(self) -> None:
        if self.process.returncode is not None:
            raise CommandError(f"{self.name} exited with {self.process.returncode}: {self.log.read_text()[-3000:]}")

    async def until_ready(self) -> None:
        async def is_ready() -> bool:
            self.require_running()
            return (await self.request("/readyz"))[0] == 200

        await until(f"{self.name} is ready", is_ready)

    async def request(self, path: str, fields: object = None, token: str = "", tls: bool = True) -> tuple[int, str]:
        """Sends a GET, or a POST of `fields`, on a new connection. Returns the status and the body, or 0 and the error."""
        method, body = ("GET", "") if fields is None else ("POST", json.dumps(fields))
        headers = f"Host: {self.http}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        headers += f"Authorization: Bearer {token}\r\n" if token else ""

        async def exchange() -> bytes:
            reader, writer = await asyncio.open_connection(*self.http, ssl=self.tls if tls else None)
            with contextlib.closing(writer):
                writer.write(f"{method} {path} HTTP/1.0\r\n{headers}\r\n{body}".encode())
                return await reader.read()

        try:
            head, _, reply = (await asyncio.wait_for(exchange(), self.timeout_s)).decode().partition("\r\n\r\n")
        except OSError as error:
            return 0, repr(error)
        return int(head.split()[1]) if head else 0, reply

    async def metrics(self) -> dict[str, str]:
        """Returns the value of each series, or nothing without a response. /metrics needs no TLS, whichever secret the node has."""
        status, page = await self.request("/metrics", tls=False)
        return dict(line.rsplit(" ", 1) for line in page.split("\n") if line[:1].isalpha()) if status == 200 else {}


class Cluster:
    def __init__(self, binary: Path, directory: Path, nodes: Sequence[Node]) -> None:
        self.binary, self.directory, self.nodes = binary, directory, list(nodes)
        self.secret, self.ca = directory / "secret", directory / "ca.pem"
        self._secret_flags: list[Word] = []
        # Only nodes on loopback can. Otherwise, the nodes wait for `init`.
        self.forms_itself = all(node.peer.ip.startswith("127.") for node in nodes)

    async def enable_tls(self) -> None:
        """Creates the secret for all later commands."""
        self.secret.touch(0o600)
        self.secret.write_text(await output(self.binary, "secret"))
        self.ca.write_text(await output(self.binary, "secret", "ca", self.secret))
        self._secret_flags = ["--secret-file", self.secret]
        tls = ssl.create_default_context(cafile=self.ca)
        for node in self.nodes:
            node.tls = tls

    def serve_command(self, node: Node, *flags: Word) -> list[Word]:
        peers = ",".join(f"{peer.number}={peer.peer}" for peer in self.nodes)
        listeners = {"listen": node.grpc, "peer-listen": node.peer, "http-listen": node.http, "redis-listen": node.redis}
        own = [f"--node-id={node.number}", f"--data-dir={node.disk}/data", f"--peers={peers}"]
        own += ["--bootstrap"] if self.forms_itself else []
        own += [f"--{name}={address}" for name, address in listeners.items() if address]
        # Some rigs run the nodes in network namespaces, and those that need tokens require them later.
        own += ["--bootstrap-require-tokens=false" if self._secret_flags else "--insecure"]
        return [self.binary, "serve", *own, *flags, *self._secret_flags]

    async def start_nodes(self, cleanup: contextlib.AsyncExitStack, *flags: Word) -> None:
        for node in self.nodes:
            node.command = self.serve_command(node, *flags)
            await node.start(cleanup)
        if not self.forms_itself:
            await self.cli("cluster", "init")

    async def until_ready(self) -> None:
        for node in self.nodes:
            await node.until_ready()

    async def leader(self) -> Node:
        """Waits for a leader. A deposed leader may not have stepped down yet, so the highest term decides."""
        terms: dict[Node, int] = {}

        async def is_known() -> bool:
            for node in self.nodes:
                if (metrics := await node.metrics()).get("leasehold_is_leader") == "1":
                    terms[node] = int(metrics["leasehold_term"])
            return bool(terms)

        await until("there is a leader", is_known, 0.1)
        return max(terms, key=lambda node: terms[node])

    async def make_leader(self, node: Node) -> None:
        async def succeeds() -> bool:
            with contextlib.suppress(CommandError):
                await self.cli("cluster", "transfer-leader", str(node.number), timeout="10s")
            return await self.leader() is node

        await until(f"{node.name} leads", succeeds, 0.1)

    async def cli(self, *words: str, node: Node | None = None, timeout: str = "50s") -> str:
        """Returns the output of a subcommand. With `node`, it runs in that node's network and has only its address."""
        endpoints = ",".join(str(target.grpc) for target in ([node] if node else self.nodes))
        flags = ["--endpoints", endpoints, "--timeout", timeout, *self._secret_flags]
        return (await output(*(node.enter_network if node else ()), self.binary, *words, *flags)).strip()
