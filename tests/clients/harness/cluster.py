"""Real nodes, and what a scenario does on them without the client under test."""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from launcher import processes
from launcher.cluster import Node, reserve_addresses
from launcher.local import LocalCluster
from launcher.processes import CommandError, until

# Longer than any scenario: a lock with this TTL neither expires nor needs a renewal.
LONG_TTL_MS = 600_000


class Cluster(LocalCluster):
    """If `secure`, the nodes require TLS and tokens. With `backup`, they restore it without a grace period."""

    def __init__(self, binary: Path, directory: Path, secure: bool, backup: Path | None = None) -> None:
        super().__init__(binary, directory)
        self.secure, self.backup = secure, backup
        self.forms_itself = backup is None
        # Held by a scenario that moves the leadership.
        self.leadership = asyncio.Lock()
        self._token = ""
        self._faulty: Node | None = None

    async def start(self, size: int, cleanup: contextlib.AsyncExitStack, redis: bool = False, default_timeouts: bool = False) -> None:
        """Starts nodes that cannot have a `fault`. Enforcing faults doubles the CPU time of an idle node, and most run for long."""
        self.directory.mkdir()
        for number in range(1, size + 1):
            grpc, peer, http = reserve_addresses(3)
            redis_address = reserve_addresses(1)[0] if redis else None
            self.nodes.append(Node(number, self.directory, grpc, peer, http, redis_address, timeout_s=processes.DEADLINE_S))
        if self.secure:
            await self.enable_tls()
        # Load must not cause elections.
        config = self.directory / "config.toml"
        config.write_text("" if size == 1 or default_timeouts else '[tuning]\nelection-min = "1s"\nelection-max = "2s"\n')
        for node in self.nodes:
            node.command = self.serve_command(node, "--config", config)
            await node.start(cleanup)
        if self.backup:
            await self.cli("cluster", "init", "--from", str(self.backup), "--grace-period", "0s")
        await self.until_ready()
        if self.secure:
            self._token = await self.cli("access", "grant", "harness", "--namespace", "*", "--role", "admin")
            await self.cli("access", "require", "on")

    @contextlib.asynccontextmanager
    async def fault(self, node: Node, kind: str) -> AsyncIterator[None]:
        """Keeps a node "frozen", or "partitioned" from its peers. The cluster must have been started with `up`."""
        number = str(node.number)
        await self.verb("stop" if kind == "frozen" else "isolate", number)
        self._faulty = node
        try:
            yield
        finally:
            self._faulty = None
            await (self.verb("cont", number) if kind == "frozen" else self.verb("heal"))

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
            # A node that was frozen may report that it is ready before it learns that it has to catch up.
            if json.loads(reply).get("reason") == "NOT_READY":
                await node.until_ready()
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
