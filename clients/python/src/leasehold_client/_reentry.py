"""Counts the acquires of a reentrant lock. The cluster sees only the first acquire and the last release."""

from collections.abc import Hashable
from contextlib import suppress
from contextvars import ContextVar

from ._hold.hold import Hold
from ._hold.state_machine import HELD

# The reentrant holds that this context has acquired or inherited. The value is immutable, because copies of a context share it.
context_reentries: ContextVar[tuple[Reentry, ...]] = ContextVar("leasehold_reentries", default=())


class Reentry:
    """The unreleased acquires that share one hold. Only the thread or task that acquired it may enter; any thread may leave."""

    def __init__(self, hold: Hold, keys: frozenset[Hashable], handle: object, min_hold: float) -> None:
        """`keys` are the requests that can re-enter. `handle` identifies the lock object, so that it can only undo its own acquires."""
        self.hold, self._keys, self.min_hold = hold, keys, min_hold
        self._handles: list[object] = [handle]

    @property
    def is_active(self) -> bool:
        """Whether the acquire is in progress, or has succeeded and is not yet released. A lost lock stays active until then."""
        hold = self.hold
        return bool(self._handles) and hold.is_in_use and not hold.is_inherited and (hold.was_granted or not hold.settled.is_set)

    def covers(self, keys: frozenset[Hashable]) -> bool:
        return keys <= self._keys and self.hold.settled.is_set and self.hold.was_granted

    def enter(self, handle: object) -> bool:
        """Counts an acquire. Returns False if another thread has just made the last release. Raises LockLost after a loss."""
        if self.hold.state() != HELD and self._handles:
            raise self.hold.error()
        self._handles.append(handle)
        if len(self._handles) > 1:
            return True
        # The releasing thread may have seen the new handle, and left the release to this one.
        self._handles.clear()
        self.hold.release()
        return False

    def leave(self, handle: object) -> bool:
        """Undoes one acquire of `handle`, if it has any. Returns whether the hold must be released."""
        with suppress(ValueError):
            self._handles.remove(handle)
        return not self._handles

    def is_shared(self, handle: object) -> bool:
        """Returns whether the hold would stay in use after `leave(handle)`."""
        return self._handles not in ([], [handle])

    def is_outermost(self, handle: object) -> bool:
        """Returns whether `leave(handle)` would undo the earliest of the remaining acquires."""
        handles = self._handles.copy()
        return handles[:1] == [handle] and handle not in handles[1:]

    def has_entered(self, handle: object) -> bool:
        return handle in self._handles
