"""In-memory clients for unit tests: the real client, with a lock table in place of the network."""

from collections.abc import Callable
from typing import NoReturn

from .._arguments import Name, normalize_name
from .._async import AsyncLocks
from .._client import BaseLocks, default_owner
from .._hold.cluster import Cluster
from .._hold.engine import Engine, engine
from .._hold.job import Job
from .._report import Hook
from .._sync import Locks
from ..errors import LeaseholdError
from ._transport import ADDRESS, MemoryTransport

__all__ = ["AsyncFakeLocks", "FakeLocks"]


class BaseFakeLocks(BaseLocks):
    def __init__(
        self, *, share: BaseFakeLocks | None = None, owner: str | None = None, ttl: float = 30.0, on_lock: Hook | None = None
    ) -> None:
        """Starts with no locks, or competes for the locks of the fake `share`. The environment is ignored."""
        super().__init__(ADDRESS, namespace="", token="", tls_ca="", owner=owner, ttl=ttl, on_lock=on_lock)
        self._memory: MemoryTransport = share._memory if share else MemoryTransport(engine())
        self._cluster: Cluster = share._cluster if share else Cluster(self._memory)
        self._connection = self.cluster()

    def make_busy(self, name: Name, *, owner: str = "another-client", value: str = "") -> None:
        """Makes another client hold the lock exclusively until `make_free`. The lock must be free."""
        self._apply(lambda: self._memory.make_busy(normalize_name(name), owner, value))

    def make_free(self, name: Name) -> None:
        """Undoes `make_busy`, and ends the lock's reservations and lock delay, so that a test need not wait for them."""
        self._apply(lambda: self._memory.make_free(normalize_name(name)))

    def lose(self, name: Name, *, note: str = "") -> None:
        """Force-releases the lock and its reservations. Its holders have detected the loss when this returns."""
        self._apply(lambda: self._memory.lose(normalize_name(name), note))

    def cluster(self) -> tuple[Engine, Cluster, dict[str, object]]:
        if self._memory.engine is not engine():
            raise LeaseholdError("cannot use the fake: its locks are in the parent of this forked process; create a new one")
        return self._memory.engine, self._cluster, {"owner": self._owner or default_owner()}

    def __getstate__(self) -> NoReturn:
        raise TypeError("a fake cannot be pickled: its locks exist only in this process; test with `leasehold dev` instead")

    def _apply(self, change: Callable[[], None]) -> None:
        async def run() -> None:
            change()

        Job(self.cluster()[0], run).wait()


class FakeLocks(BaseFakeLocks, Locks):
    """A `Locks` that needs no server."""


class AsyncFakeLocks(BaseFakeLocks, AsyncLocks):
    """An `AsyncLocks` that needs no server. `make_busy`, `make_free` and `lose` are called without `await`."""
