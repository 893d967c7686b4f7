"""A node with one size of one dimension, and the ways to make its state grow."""

from __future__ import annotations

import asyncio
import secrets
import tempfile
from collections.abc import Coroutine, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from harness.cluster import LONG_TTL_MS
from harness.driver import Driver, Handle
from launcher.cluster import Address, Cluster, Node, reserve_addresses
from launcher.processes import output

from .protocols import Connection, Grpc, Http, Resp, WebSocket

# A lock that is always held, by the principal "bystander", and one that never is.
HELD, FREE = "held", "free"
# The locks that grow have this prefix. The first one gets the holders and waiters.
PREFIX = "l"
CROWDED = f"{PREFIX}0"
SHARED_LOCKS = 20
TRACKED_PER_PREFIX_MAX = 100
HOLDS_IN_FLIGHT_MAX = 2_000
GRPC_CONNECTIONS = 64
LONG_POLL_MS = 10_000


def new_name() -> str:
    return f"new-{secrets.token_hex(8)}"


def hold(*locks: object, **fields: object) -> dict[str, object]:
    return {"id": secrets.token_hex(16), "locks": locks, "ttl_ms": LONG_TTL_MS, **fields}


def shared(name: str) -> dict[str, str]:
    return {"name": name, "mode": "shared"}


class Site:
    """Each `add_` method adds `size` items. Everything is stopped when `cleanup` closes."""

    def __init__(self, binary: Path, size: int, cleanup: AsyncExitStack) -> None:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="leasehold-")))
        grpc, peer, http, self.redis = reserve_addresses(4)
        self.node = Node(1, directory, grpc, peer, http, self.redis)
        self.cluster, self.cleanup = Cluster(binary, directory, [self.node]), cleanup
        self.size = size
        self.drivers: list[Driver] = []
        # For each driver, its waiters for its own lock as they are granted.
        self.grants: dict[Driver, asyncio.Queue[Handle]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        # Principals need a secret. Plaintext keeps the fixed cost of a call low, so that it hides less growth.
        await self.cluster.enable_tls()
        await self.cluster.start_nodes(self.cleanup, "--plaintext=allow", "--dapr-store=lockstore", "--dapr-app-id=app")
        await self.cluster.until_ready()
        self.token = await self._grant("app")
        await self._call_all("hold", [hold(HELD)], await self._grant("bystander"))

    async def connect[C: Connection](self, kind: type[C], address: Address, token: str = "") -> C:
        reader, writer = await asyncio.open_connection(*address)
        self.cleanup.callback(writer.close)
        return kind(reader, writer, token or self.token)

    async def cli(self, *words: str) -> str:
        return await output(
            self.cluster.binary, *words, LEASEHOLD_ENDPOINTS=str(self.node.grpc), LEASEHOLD_SECRET_FILE=str(self.cluster.secret)
        )

    def check(self) -> None:
        """Fails if the node or a task has, because the state is then smaller than reported."""
        self.node.require_running()
        for task in self._tasks:
            if task.done():
                task.result()

    async def add_nothing(self) -> None:
        """The features read `size` instead."""

    async def add_locks(self) -> None:
        await self._call_all("hold", [hold(f"{PREFIX}{number}") for number in range(self.size)])

    async def add_namespaces(self) -> None:
        await self._call_all("hold", [hold("job", namespace=f"tenant{number}") for number in range(self.size)])

    async def add_holders(self) -> None:
        await self._call_all("hold", [hold(*(shared(f"{PREFIX}{lock}") for lock in range(SHARED_LOCKS))) for _ in range(self.size)])

    async def add_events(self) -> None:
        holds = [hold(new_name()) for _ in range(self.size // 2)]
        await self._call_all("hold", holds)
        await self._call_all("release", [{"id": body["id"]} for body in holds])

    async def add_waiters(self) -> None:
        """The first one becomes the holder."""
        await self._keep_waiting([hold(CROWDED, wait_ms=0) for _ in range(self.size)], self.token)

    async def add_contended_locks(self) -> None:
        await self.add_locks()
        await self._keep_waiting([hold(f"{PREFIX}{number}", wait_ms=0) for number in range(self.size)], self.token)

    async def add_sessions(self) -> None:
        async def open_sessions(first: int) -> None:
            grpc = await self.connect(Grpc, self.node.grpc)
            for _ in range(first, self.size, GRPC_CONNECTIONS):
                await grpc.call("LockService/OpenSession", {2: secrets.token_hex(16), 3: LONG_TTL_MS, 4: "owner"})

        await asyncio.gather(*map(open_sessions, range(GRPC_CONNECTIONS)))

    async def add_tracked_locks(self) -> None:
        for group in {number // TRACKED_PER_PREFIX_MAX for number in range(self.size)}:
            await self.cli("track", f"{group}/*")
        await self._call_all("hold", [hold(f"{number // TRACKED_PER_PREFIX_MAX}/{number}") for number in range(self.size)])

    async def add_rate_limits(self) -> None:
        await self.cli("rate-limit", "set", "app", "100000")
        for number in range(self.size):
            await self._grant(f"team{number}")
            await self.cli("rate-limit", "set", f"team{number}", "100")

    async def add_delayed_acquires(self) -> None:
        token = await self._grant("runaway")
        await self.cli("rate-limit", "set", "runaway", "1")
        await self._keep_waiting([hold(new_name(), wait_ms=0) for _ in range(self.size)], token)

    async def add_watches(self) -> None:
        for _ in range(self.size):
            await (await self.connect(Http, self.node.http)).call("/v1/events", {"name": new_name()})

    async def add_subscribers(self) -> None:
        for _ in range(self.size):
            await (await self.connect(Resp, self.redis)).call("SUBSCRIBE", f"redisson_lock__channel:{{{new_name()}}}")

    async def add_blocked_pops(self) -> None:
        for _ in range(self.size):
            redis, name = await self.connect(Resp, self.redis), new_name()
            await redis.call("SET", f"lock:{name}", "owner", "NX", "PX", str(LONG_TTL_MS))
            redis.send("BLPOP", f"lock-signal:{name}", "0")

    async def add_client_locks(self) -> None:
        for driver in self.drivers:
            for handle in [driver.start(new_name()) for _ in range(self.size)]:
                await handle.held()

    async def add_client_waiters(self) -> None:
        for driver in self.drivers:
            for _ in range(self.size):
                self.queue(driver)

    async def add_client_watches(self) -> None:
        for driver in self.drivers:
            for _ in range(self.size):
                await driver.watch(new_name())

    def queue(self, driver: Driver) -> None:
        async def wait() -> None:
            grants.put_nowait(await driver.start(f"queue-{driver.process.pid}").held(has_deadline=False))

        grants = self.grants.setdefault(driver, asyncio.Queue())
        self._spawn(wait())

    async def _grant(self, principal: str) -> str:
        return (await self.cli("access", "grant", principal, "--namespace", "*")).strip()

    async def _call_all(self, call: str, bodies: Sequence[object], token: str = "") -> WebSocket:
        socket = await self.connect(WebSocket, self.node.http, token)
        await socket.upgrade()
        for start in range(0, len(bodies), HOLDS_IN_FLIGHT_MAX):
            await socket.call_all(call, bodies[start : start + HOLDS_IN_FLIGHT_MAX])
        return socket

    async def _keep_waiting(self, holds: list[dict[str, object]], token: str) -> None:
        """Sends the holds, and then repeats them as long polls, as a client does."""

        async def repeat() -> None:
            while True:
                await socket.call_all("hold", [body | {"wait_ms": LONG_POLL_MS} for body in holds])

        socket = await self._call_all("hold", holds, token)
        self._spawn(repeat())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(asyncio.create_task(work))
        self.cleanup.callback(self._tasks[-1].cancel)
