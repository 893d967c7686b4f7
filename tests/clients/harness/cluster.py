"""Real nodes, and what a scenario does on them without the client under test."""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import signal
from pathlib import Path
from typing import Any, Iterator

from launcher import cluster, processes
from launcher.cluster import Address, Node, free_addresses
from launcher.processes import CommandError, Word, until

from .addresses import private_ips
from .links import Links

# Longer than any scenario: a lock with this TTL neither expires nor needs a renewal.
LONG_TTL_MS = 600_000


class Cluster(cluster.Cluster):
    """If `secure`, the nodes require TLS and tokens. With `backup`, they restore it without a grace period."""

    def __init__(self, binary: Path, directory: Path, secure: bool, backup: Path | None = None) -> None:
        super().__init__(binary, directory, [])
        self.secure, self.backup = secure, backup
        self.forms_itself = backup is None
        # Held by a scenario that moves the leadership.
        self.leadership = asyncio.Lock()
        self._token = ""
        self._faulty: Node | None = None

    async def start(
        self, size: int, cleanup: contextlib.AsyncExitStack, *extra_flags: Word, restartable: bool = False, default_timeouts: bool = False
    ) -> None:
        """If `restartable`, the nodes have fixed ports and the default election timeouts, and can be isolated."""
        self.directory.mkdir()
        self._links = Links(cleanup)
        for number, ip in enumerate(private_ips(size), 1):
            grpc, http = free_addresses(2, private_ips(1)[0]) if restartable else [Address("127.0.0.1", 0)] * 2
            [peer] = free_addresses(1, ip)
            relay = await self._links.relay(number, peer) if restartable else None
            self.nodes.append(Node(number, self.directory, grpc, peer, http, relay=relay, timeout_s=processes.DEADLINE_S))
        if self.secure:
            await self.enable_tls()
        # Load must not cause elections.
        config = self.directory / "config.toml"
        config.write_text("" if size == 1 or restartable or default_timeouts else '[tuning]\nelection-min = "1s"\nelection-max = "2s"\n')
        for node in self.nodes:
            node.command = self.serve_command(node, "--config", config, "--log-format", "json", *extra_flags)
            await node.start(cleanup)
            await _read_addresses(node)
        if self.backup:
            await self.cli("cluster", "init", "--from", str(self.backup), "--grace-period", "0s")
        await self.until_ready()
        if self.secure:
            self._token = await self.cli("access", "grant", "harness", "--namespace", "*", "--role", "admin")
            await self.cli("access", "require", "on")

    @contextlib.contextmanager
    def fault(self, node: Node, kind: str) -> Iterator[None]:
        """Keeps a node "frozen", or "partitioned" from its peers."""
        if kind == "frozen":
            node.process.send_signal(signal.SIGSTOP)
        else:
            self._links.isolate(node.number, node.process.pid)
        self._faulty = node
        try:
            yield
        finally:
            self._faulty = None
            self._links.heal()
            node.process.send_signal(signal.SIGCONT)

    async def restart(self, node: Node, cleanup: contextlib.AsyncExitStack) -> None:
        """Starts a stopped node, and waits until it is ready."""
        await node.start(cleanup)
        await node.until_ready()

    async def call(self, name: str, /, **fields: object) -> Any:
        for _ in range(10):
            node = next(node for node in self.nodes if node is not self._faulty)
            status, reply = await node.request(f"/v1/{name}", fields, self._token)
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


async def _read_addresses(node: Node) -> None:
    """Replaces each port 0 with the port that the node has bound."""

    def lines() -> list[str]:
        node.require_running()
        return [line for line in node.log.read_text().split("\n")[:-1] if '"node started"' in line]

    def address(name: str) -> Address:
        ip, port = fields[name].split(":")
        return Address(ip, int(port))

    await until("the node has started", lines)
    fields = json.loads(lines()[0])["fields"]
    node.http, node.grpc, node.redis = address("http"), address("client"), address("redis") if fields.get("redis") else None
