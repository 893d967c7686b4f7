"""Background releases that no node has confirmed yet. A later acquire of the same lock must not overtake them."""

from collections.abc import Hashable, Sequence

from .._common.latch import Latch
from .._selection.constants import PENDING_RELEASES_MAX


class PendingReleases:
    """The pending releases, each represented by a latch that is set once it is confirmed or abandoned."""

    def __init__(self) -> None:
        self.pending: dict[Latch, Sequence[Hashable]] = {}
        self._by_lock: dict[Hashable, dict[Latch, None]] = {}

    def add(self, release: Latch, locks: Sequence[Hashable]) -> None:
        self.pending[release] = locks
        for lock in locks:
            self._by_lock.setdefault(lock, {})[release] = None

    def remove(self, release: Latch) -> None:
        for lock in set(self.pending.pop(release, ())):
            del self._by_lock[lock][release]
            if not self._by_lock[lock]:
                del self._by_lock[lock]

    def find_blocking(self, locks: Sequence[Hashable]) -> Latch | None:
        """Returns a release that an acquire of these locks must wait for. If too many are pending, that is any of them."""
        for lock in locks:
            if lock in self._by_lock:
                return next(iter(self._by_lock[lock]))
        return next(iter(self.pending)) if len(self.pending) >= PENDING_RELEASES_MAX else None
