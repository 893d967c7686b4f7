"""The base class of the blocking and asyncio locks: their options and state."""

from __future__ import annotations

import inspect
from contextlib import suppress
from typing import Callable, List, Mapping, Optional, Sequence, Tuple, Type, TypeVar

from ._actor import Actor
from ._arguments import Named, check_seconds, check_ttl, lock_name, normalize_lock
from ._client import BaseLocks
from ._hold import Hold
from ._notices import log
from ._state_machine import HELD, LOST, WAITING
from .errors import LeaseholdError, NotAcquired

LockType = TypeVar("LockType", bound="BaseLock")

# How long a release waits for confirmation from a node. After that, it continues in the background.
RELEASE_S_MAX = 3.0
# How often a wait for `at_least` reads the clock, because timers stop while the machine is suspended.
CLOCK_CHECK_S = 1.0
# A longer timeout is treated as unlimited, because it may not fit in a float.
TIMEOUT_S_MAX = 10**12


class BaseLock:
    """The state and logic shared by `Lock` and `AsyncLock`."""

    _hold: Optional[Hold] = None
    _is_with_block = False
    """Whether the lock was acquired by a `with` statement."""

    def __init__(
        self,
        connected: BaseLocks,
        names: Sequence[Named],
        timeout: Optional[float],
        ttl: Optional[float],
        metadata: str,
        lock_delay: float,
        at_least: float = 0.0,
    ) -> None:
        if not names:
            raise ValueError("missing lock name, as in locks.lock('orders')")
        check_seconds(timeout=0 if timeout is None else timeout, lock_delay=lock_delay, at_least=at_least)
        if not at_least >= 0:
            raise ValueError(f"at_least={at_least}: expected 0 or more seconds")
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"timeout={timeout}: expected a number of seconds, 0 for a try-lock, or None to wait indefinitely")
        self._client, self._names = connected, list(map(normalize_lock, names))
        self._timeout, self._ttl = timeout, check_ttl(connected.ttl if ttl is None else ttl)
        self._metadata, self._lock_delay, self._at_least = metadata, lock_delay, at_least
        self._holds: List[Hold] = []

    def __del__(self) -> None:
        """Releases the lock if a signal handler raised just before `with` could release it. A lock from `acquire` stays held."""
        if self._is_with_block and self._hold and self._hold.is_in_use:
            self._hold.release()

    def __reduce__(self) -> Tuple[object, ...]:
        """Pickles only the lock's options. The receiving process must acquire the lock itself."""
        if self._hold and self._hold.state() in (WAITING, HELD):
            raise TypeError(f"{self}: a held lock cannot be pickled; pass its token, or a lock that is not held")
        return type(self), (self._client, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    @property
    def token(self) -> int:
        """The fencing token. Send it with every write, and have the storage reject any token below the highest it has seen."""
        return next(iter(self.tokens.values()))

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens of all the locks, by name."""
        tokens = self._hold.tokens if self._hold else {}
        if not tokens:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        return tokens

    @property
    def left(self) -> float:
        """Seconds until the lease expires unless it is renewed. 0 once the lock is lost or released."""
        return self._hold.remaining_ms() / 1000 if self._hold else 0.0

    def check(self) -> None:
        """Raises LockLost if the lock is no longer held. It only reads the clock, so it is cheap to call before every write."""
        if self._hold is None:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        if self._hold.state() != HELD:
            raise self._hold.error()

    def release_in_background(self) -> None:
        """Releases the lock without waiting for a node, or for `at_least`. Raises LockLost if the lock is already known to be lost.

        A later `release`, or the end of the `with` block, does nothing. This client's next acquire of the lock waits for the release.
        """
        hold = self._hold
        if hold is None or hold.is_background_release or hold.is_inherited:
            return
        loss = hold.error() if hold.state() == LOST else None
        hold.release_in_background(self._at_least * 1000)
        if loss:
            raise loss

    def _at_least_remaining(self, hold: Hold) -> float:
        """Returns the seconds until `at_least` has passed, or 0 if the lock is not held."""
        return max(self._at_least - hold.held_ms() / 1000, 0.0) if self._at_least and hold.state() == HELD else 0.0

    def _log_if_lost(self, hold: Hold) -> bool:
        """Logs a loss during the wait for `at_least`, and returns whether there was one.

        Such a loss is not an error, because the work finished under the lock.
        """
        if hold.state() != LOST:
            return False
        log.warning("at_least was cut short: %s", hold.error())
        return True

    def _skip_at_least(self, error: Optional[BaseException]) -> None:
        """Releases the lock immediately if `error` is an interrupt, an exit or a cancellation."""
        if self._at_least and self._hold and not self._hold.is_background_release and error and not isinstance(error, Exception):
            self._hold.release()

    def _raise_if_forked(self) -> None:
        """Raises LockLost in a forked child. Its release is a no-op, but its `with` block must not appear to have held the lock."""
        if self._hold and self._hold.is_inherited:
            raise self._hold.error()

    def _copy_as(self, lock_type: Type[LockType]) -> LockType:
        """Returns a new, unacquired lock with the same options."""
        return lock_type(self._client, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    def __str__(self) -> str:
        return ", ".join(lock_name(name) for name in self._names)

    def _new_hold(self, actor: Optional[Actor]) -> Hold:
        """Creates a hold without starting it, so that the caller can release it no matter when an interrupt arrives."""
        current_engine, cluster, fields = self._client.cluster()
        body = {"locks": self._names, **fields}
        if self._metadata:
            body["metadata"] = self._metadata
        if self._lock_delay:
            body["lock_delay_ms"] = round(self._lock_delay * 1000)
        if actor:
            body["client"], body["actor"] = current_engine.client_id, actor.name()
        timeout = None if self._timeout is None or self._timeout > TIMEOUT_S_MAX else self._timeout * 1000
        hold = Hold(current_engine, cluster, body, list(map(lock_name, self._names)), self._ttl * 1000, timeout)
        if actor:
            actor.add_hold(hold)
        return hold

    def _attach(self, hold: Hold, is_with_block: bool) -> None:
        """Makes `hold` this object's current hold, or raises if another one is active. If calls race, the first to append wins."""
        self._holds.append(hold)
        for other in tuple(self._holds):
            if other is hold:
                break
            if other.state() in (WAITING, HELD):
                raise LeaseholdError(f"{self}: this object already holds or is waiting for the lock; call lock(...) for each use")
            with suppress(ValueError):  # Another thread may have removed it.
                self._holds.remove(other)
        self._hold, self._is_with_block = hold, is_with_block


def reject_generator(function: Callable[..., object]) -> None:
    """Raises TypeError for a generator function: its body runs after the call returns, when the lock is already released."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function.__name__} is a generator, so its body would run without the lock: use `with` inside it")


def is_busy(error: LeaseholdError) -> bool:
    """Returns whether the acquire failed because of contention, so that a retry may succeed."""
    return isinstance(error, NotAcquired) and error.reason != "deadlock"
