"""The blocking API."""

import builtins
import functools
import inspect
import threading
from collections.abc import Callable
from types import TracebackType
from typing import Any, cast

from ._actor import RELEASE_WAIT_S, Actor, current_actor
from ._arguments import Name, Named
from ._async import AsyncLock
from ._base import CLOCK_CHECK_S, BaseLock, is_busy, is_timeout, reject_generator
from ._client import BaseLocks
from ._common.latch import Latch
from ._current import DecoratedCall
from ._hold.engine import CANCEL_S_MAX, RELEASE_S_MAX, release_timeouts
from ._hold.state_machine import LOST
from ._info import Holder, LockEvent, LockInfo
from ._reader import Reader
from ._watch import Watch
from .errors import LeaseholdError, LockLost


class Locks(BaseLocks):
    """A Leasehold client for blocking code. It is safe to share between threads and to use after a fork."""

    def lock(
        self,
        *names: Named,
        timeout: float | None = None,
        ttl: float | None = None,
        metadata: str = "",
        lock_delay: float = 0.0,
        at_least: float = 0.0,
        min_hold: float = 0.0,
        value: str = "",
        reentrant: bool = False,
        max_hold: float | None = None,
        priority: int = 0,
    ) -> Lock:
        """Describes a lock, or several to acquire atomically. Use it in `with`, as a decorator, or via `acquire` and `release`.

        Call it for each use: until a lock object is released and its block has ended, acquiring it again raises LeaseholdError, even after
        a loss. Times are in seconds.

        - `timeout` limits the time in the queue: None waits indefinitely, and 0 is a try-lock. The first attempt may always take 3 s.
        - `priority`, from -1,000 to 1,000, queues the request ahead of all waiters with a lower one. It never displaces a holder, and
          waiters with a lower priority can starve.
        - `ttl` overrides the client's TTL. The limit is the cluster's `ttl-max`, 24 h by default.
        - `metadata` (up to 1 KiB) is shown to other clients. `value` (up to 4 KiB) is published to `leader` and `get`.
        - `lock_delay` is how long the lock cannot be acquired after a loss.
        - `min_hold` makes the cluster keep the lock unavailable to everyone for that long after the grant, even after a release or a crash.
          The release returns immediately. The limit is the cluster's `ttl-max`, 24 h by default. A force-release ends the reservation
          early. Watches do not report the end of a reservation.
        - `max_hold` keeps work that hangs from holding the lock forever. That long after the grant, the lock is lost with the reason
          `max_hold`, and renewals stop. It is free once you release it, or within one TTL. None or 0 means no maximum.
        - `at_least` makes the release wait until the lock has been held for that long, except on KeyboardInterrupt, SystemExit or
          cancellation. Prefer `min_hold`.
        - `reentrant` re-enters a reentrant lock of the same client and name that this thread or task holds in the same mode. An exclusive
          lock also covers a shared one. The options of the outermost lock apply, and a longer `min_hold` or a shorter `max_hold` raises
          ValueError. A child task waits like any other task.
        """
        return Lock(self, names, timeout, ttl, metadata, lock_delay, at_least, min_hold, value, reentrant, max_hold, priority)

    def get(self, name: Name) -> LockInfo:
        """Reads the state of a lock without acquiring it."""
        return Reader(self, name).get().wait()

    def list(self, prefix: str = "") -> builtins.list[LockInfo]:
        """Reads the locks that are in use and whose names start with `prefix`, sorted by name."""
        return Reader(self, prefix, is_prefix=True).list().wait()

    def leader(self, name: Name) -> Holder | None:
        """Returns the exclusive holder of a lock, or None."""
        return self.get(name).leader

    def watch(self, name: Name) -> Watch[LockEvent]:
        """Yields every event of a lock after this call, once and in order."""
        return Watch(Reader(self, name).watch())

    def watch_prefix(self, prefix: str) -> Watch[LockEvent]:
        """Like `watch`, for all locks whose names start with `prefix`."""
        return Watch(Reader(self, prefix, is_prefix=True).watch())

    def watch_leader(self, name: Name) -> Watch[Holder | None]:
        """Yields the current leader or None, and then changes. A leader that is replaced quickly may be skipped."""
        return Watch(Reader(self, name).watch_leader())

    def close(self) -> None:
        """Waits up to 3 s for pending background releases and reports. Held locks, watches and connections are not affected."""
        self._flush().wait(RELEASE_S_MAX)


class Loss(threading.Event):
    """The `lost` event. Unlike a plain `threading.Event`, it uses no mutex; `Latch` explains why."""

    def __init__(self, latch: Latch) -> None:
        super().__init__()
        self.latch = latch

    def is_set(self) -> bool:
        return self.latch.is_set

    def set(self) -> None:
        self.latch.set()

    def wait(self, timeout: float | None = None) -> bool:
        return self.latch.wait(timeout)


class Lock(BaseLock):
    """A lock that is renewed in the background until it is released. Any thread may release it.

    Leaving a `with` block raises LockLost if the lock was lost, unless the block raises something else. A release that no node has
    confirmed after 3 s is logged, and retried in the background. A block that raises or loses its lock is recorded as a failed run.

    While other threads run, a block that KeyboardInterrupt or SystemExit ends does not release the lock, and sets `lost`. The lock is then
    released at the end of the exit, or by a call of `release`. If the program goes on without one, the lock expires, except after a
    SystemExit on the main thread: then it is renewed until the process ends.
    """

    _lost: Loss | None = None

    @property
    def lost(self) -> threading.Event:
        """An event that is set when the lock is lost, but not when it is released. It may be read before the acquire."""
        latch = self._loss_latch()
        if self._lost is None or self._lost.latch is not latch:
            self._lost = Loss(latch)
        return self._lost

    def acquire(self) -> bool:
        """Acquires the lock. Returns False if another client still holds it when `timeout` expires."""
        error = self._acquire(None)
        if error and not is_busy(error):
            raise error
        return error is None

    def release(self) -> None:
        """Releases the lock, once `at_least` has passed. Raises LockLost if it was lost earlier. Does nothing in a forked child."""
        hold = self._hold
        if hold is None or hold.is_background_release or hold.is_inherited or self._leave_nested():
            return
        is_delayed = self._at_least_remaining(hold) > 0
        try:
            while remaining := self._at_least_remaining(hold):
                hold.lost.wait(min(remaining, CLOCK_CHECK_S))
        finally:
            hold.release()
        if is_delayed and self._log_if_lost(hold):
            return
        for timeout in release_timeouts() if hold.state() != LOST else ():
            hold.done.wait(timeout)  # On timeout, the release continues in the background.
        self._check_release(hold)

    def __enter__(self) -> Lock:
        actor = current_actor()
        for hold in actor.releases_to_await():
            hold.done.wait(RELEASE_WAIT_S)
        error = self._acquire(actor)
        if error:
            raise error
        self._enter_block()
        return self

    def __exit__(self, exc_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            if self._end_block(error):
                self._skip_at_least(error)
                self.release()
            self._raise_if_cut_short(error)
        except LockLost:
            if error is None:
                raise
        finally:
            self._leave_block()

    def __call__[Function: Callable[..., Any]](self, function: Function) -> Function:
        """Decorates a function or an `async def`, so that each call runs under the lock. It gets its token from `current_lock`."""
        reject_generator(function)
        if inspect.iscoroutinefunction(function):
            return self._copy_as(AsyncLock)(function)

        @functools.wraps(function)
        def locked(*args: Any, **kwargs: Any) -> Any:
            with self._copy_as(Lock) as lock, DecoratedCall(lock):
                result = function(*args, **kwargs)
                if inspect.iscoroutine(result):
                    result.close()
                    raise TypeError(f"{function} returns a coroutine, which would run without the lock: decorate the `async def` itself")
            return result

        return cast(Function, locked)

    def _acquire(self, actor: Actor | None) -> LeaseholdError | None:
        if self._is_reentrant and self._reenter(is_with_block=actor is not None):
            return None
        hold = self._new_hold(actor)
        try:
            self._attach(hold, is_with_block=actor is not None)
            hold.start()
            hold.notice_ready.wait()
            if hold.notice:
                self._warn(hold, hold.notice)
            hold.settled.wait()
            error = hold.acquire_error()
            if is_timeout(error):
                hold.done.wait(CANCEL_S_MAX)
            return error
        except BaseException:  # Includes KeyboardInterrupt.
            hold.release()
            raise
