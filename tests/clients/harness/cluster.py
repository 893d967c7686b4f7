"""Real nodes, and what a scenario does on them without the client under test."""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import signal
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Iterator

from . import wire
from .addresses import free_port, private_ips
from .checks import bounded, until
from .links import Links
from .processes import CommandError, Word, kill, output, start_logged

# Longer than any scenario: a lock with this TTL neither expires nor needs a renewal.
LONG_TTL_MS = 600_000


@dataclass
class Node:
    http: tuple[str, int]
    grpc: tuple[str, int]
    tls: ssl.SSLContext | None
    # The address of the Redis port, if it is enabled.
    redis: str = ""

    async def connect_http(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(*self.http, ssl=self.tls)


class Cluster:
    """If `secure`, the nodes require TLS and tokens."""

    def __init__(self, binary: Path, directory: Path, secure: bool) -> None:
        self.binary, self.directory, self.secure = binary, directory, secure
        self.ca = directory / "ca.pem"
        self.nodes: list[Node] = []
        # Held by a scenario that moves the leadership.
        self.leadership = asyncio.Lock()
        self._secret = ["--secret-file", str(directory / "secret")] if secure else []
        self._token = ""
        self._faulty: Node | None = None
        # By HTTP address.
        self._processes: dict[tuple[str, int], tuple[asyncio.subprocess.Process, Path, list[Word]]] = {}

    async def start(
        self, size: int, cleanup: contextlib.AsyncExitStack, *extra_flags: Word, restartable: bool = False, default_timeouts: bool = False
    ) -> None:
        """If `restartable`, the nodes have fixed ports and the default election timeouts, and can be isolated."""
        self.directory.mkdir()
        if self.secure:
            secret = Path(self._secret[1])
            secret.touch(0o600)
            secret.write_text(await output(self.binary, "secret"))
            self.ca.write_text(await output(self.binary, "secret", "ca", secret))
        tls = ssl.create_default_context(cafile=self.ca) if self.secure else None
        peers = {number: f"{ip}:{free_port(ip)}" for number, ip in enumerate(private_ips(size), 1)}
        self._links = Links(cleanup)
        relays = {number: await self._links.relay(number, peer) for number, peer in peers.items()} if restartable else peers
        # Load must not cause elections.
        config = self.directory / "config.toml"
        config.write_text("" if size == 1 or restartable or default_timeouts else '[tuning]\nelection-min = "1s"\nelection-max = "2s"\n')
        for number, peer in peers.items():
            flags: list[Word] = ["--config", config, "--node-id", str(number), "--data-dir", self.directory / str(number), "--bootstrap"]
            grpc, http = (f"{ip}:{free_port(ip)}" if restartable else "127.0.0.1:0" for ip in private_ips(2))
            flags += ["--listen", grpc, "--http-listen", http, "--peer-listen", peer, "--log-format", "json"]
            flags += ["--peers", ",".join(f"{number}={peer}" for number, peer in relays.items())]
            log = self.directory / f"{number}.log"
            command: list[Word] = [self.binary, "serve", *flags, *extra_flags, *self._secret]
            process = await start_logged(log, *command)
            cleanup.push_async_callback(kill, process)
            self.nodes.append(await _started(process, log, tls))
            self._processes[self.nodes[-1].http] = process, log, command
        await self.until_ready()
        if self.secure:
            self._token = await self.cli("access", "grant", "harness", "--namespace", "*", "--role", "admin")
            await self.cli("access", "require", "on")

    def process(self, node: Node) -> asyncio.subprocess.Process:
        return self._processes[node.http][0]

    def log(self, node: Node) -> Path:
        return self._processes[node.http][1]

    async def stop(self, node: Node, how: signal.Signals = signal.SIGTERM) -> None:
        self.process(node).send_signal(how)
        await bounded("the node exits", self.process(node).wait())

    @contextlib.contextmanager
    def fault(self, node: Node, kind: str) -> Iterator[None]:
        """Keeps a node "frozen", or "partitioned" from its peers."""
        if kind == "frozen":
            self.process(node).send_signal(signal.SIGSTOP)
        else:
            self._links.isolate(self.nodes.index(node) + 1, self.process(node).pid)
        self._faulty = node
        try:
            yield
        finally:
            self._faulty = None
            self._links.heal()
            self.process(node).send_signal(signal.SIGCONT)

    async def until_ready(self) -> None:
        for node in self.nodes:
            await until("the node is ready", lambda: self._is_ready(node))

    async def restart(self, node: Node, cleanup: contextlib.AsyncExitStack) -> None:
        """Starts a stopped node, and waits until it is ready."""
        _, log, command = self._processes[node.http]
        process = await start_logged(log, *command)
        cleanup.push_async_callback(kill, process)
        self._processes[node.http] = process, log, command
        await _started(process, log, node.tls)
        await until("the node is ready", lambda: self._is_ready(node))

    async def cli(self, *words: str) -> str:
        endpoints = ",".join(f"{ip}:{port}" for ip, port in (node.grpc for node in self.nodes))
        return (await output(self.binary, *words, "--endpoints", endpoints, "--timeout", "50s", *self._secret)).strip()

    async def _request(self, node: Node, line: str, body: bytes) -> tuple[int, bytes]:
        reader, writer = await node.connect_http()
        with contextlib.closing(writer):
            token = f"Authorization: Bearer {self._token}\r\n" if self._token else ""
            headers = f"Host: localhost\r\n{token}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
            writer.write(f"{line} HTTP/1.1\r\n{headers}\r\n".encode() + body)
            head, reply = await bounded(f"the node responds to {line}", wire.read_http(reader))
        return int(head.word(1)), reply

    async def _is_ready(self, node: Node) -> bool:
        return (await self._request(node, "GET /readyz", b""))[0] == 200

    async def call(self, name: str, /, **fields: object) -> Any:
        for _ in range(10):
            node = next(node for node in self.nodes if node is not self._faulty)
            status, reply = await self._request(node, f"POST /v1/{name}", json.dumps(fields).encode())
            if status < 500:
                break
        if status != 200:
            raise CommandError(f"/v1/{name} returned {status}: {reply!r}")
        return json.loads(reply)

    async def hold(self, lock: str) -> str:
        """Acquires the lock or queues for it, and returns the id of the hold."""
        hold = secrets.token_hex(16)
        await self.call("hold", id=hold, lock=lock, ttl_ms=LONG_TTL_MS, wait_ms=0)
        return hold

    async def release(self, hold: str) -> None:
        await self.call("release", id=hold)

    async def tokens(self, lock: str) -> list[int]:
        """Returns the fencing tokens of the lock's holders."""
        return [int(holder["token"]) for holder in (await self.call("lock", name=lock))["holders"]]

    async def until_queued(self, lock: str, count: int) -> None:
        async def is_queued() -> bool:
            return len((await self.call("lock", name=lock))["waiters"]) == count

        await until(f"{count} are queued for {lock}", is_queued, 0.1)

    async def force_release(self, lock: str, token: int) -> None:
        await self.cli("force-release", lock, str(token), "--reason", "stuck job")

    async def leader(self) -> int:
        """Returns the index of the leader in `nodes`."""
        leaders: list[int] = []

        async def is_known() -> object:
            leaders.append((await self.call("cluster"))["leader"])
            return leaders[-1]

        await until("there is a leader", is_known)
        return leaders[-1] - 1


async def _started(process: asyncio.subprocess.Process, log: Path, tls: ssl.SSLContext | None) -> Node:
    def lines() -> list[str]:
        if process.returncode is not None:
            raise CommandError(f"the node exited: {log.read_text()}")
        return [line for line in log.read_text().split("\n")[:-1] if '"node started"' in line]

    await until("the node has started", lines)
    fields = json.loads(lines()[0])["fields"]
    http, grpc = ((ip, int(port)) for ip, port in (fields[name].split(":") for name in ("http", "client")))
    return Node(http, grpc, tls, fields.get("redis", ""))
