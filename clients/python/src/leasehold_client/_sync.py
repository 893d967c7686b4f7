"""Locks for code that blocks."""

from __future__ import annotations

import functools
import inspect
import threading
from types import TracebackType
from typing import Any, Callable, Optional, Type, TypeVar, cast

from ._actor import MOMENT_S, Actor, this_thread
from ._ask import LOOK_S, RELEASE_S_MAX, Connected, Hold, Named, is_busy, refuse_generator
from ._async import AsyncLock
from ._core import LOST
from ._latch import Latch
from ._notices import log
from .errors import LeaseholdError, LockLost

Function = TypeVar("Function", bound=Callable[..., Any])


class Locks(Connected):
    """A Leasehold client for blocking code. It is safe to share between threads and to use after a fork."""

    def lock(
        self,
        *names: Named,
        timeout: Optional[float] = None,
        ttl: Optional[float] = None,
        metadata: str = "",
        lock_delay: float = 0.0,
        at_least: float = 0.0,
    ) -> "Lock":
        """Describes a lock, or several to acquire atomically. Use it in `with`, as a decorator, or via `acquire` and `release`.

        `timeout` is the longest wait in seconds: None waits indefinitely, 0 is a try-lock. `ttl` overrides the lease TTL. `metadata` is
        shown to other clients. After a loss, the lock cannot be acquired for `lock_delay` seconds. A release waits until the lock has been
        held for `at_least` seconds, so that a short cron job does not run again on a host whose clock is behind.
        """
        return Lock(self, names, timeout, ttl, metadata, lock_delay, at_least)

    def close(self) -> None:
        """Waits up to 3 s for pending background releases. Held locks and the connections, which clients share, are not affected."""
        self._flush().wait(RELEASE_S_MAX)


class Loss(threading.Event):
    """An event that takes no mutex: see `Latch`."""

    def __init__(self, latch: Latch) -> None:
        super().__init__()
        self.latch = latch

    def is_set(self) -> bool:
        return self.latch.is_set

    def set(self) -> None:
        self.latch.set()

    def wait(self, timeout: Optional[float] = None) -> bool:
        return self.latch.wait(timeout)


class Lock(Hold):
    """A lock that is renewed in the background until it is released, from any thread."""

    _lost = Loss(Latch())  # until it is taken

    @property
    def lost(self) -> threading.Event:
        """An event that is set when the lock is lost, but not when it is released."""
        keeper = self._keeper
        if keeper and self._lost.latch is not keeper.lost:
            self._lost = Loss(keeper.lost)
        if keeper and keeper.is_left:
            keeper.lost.is_set = True  # The waiters that `set` would wake are threads of the parent.
        return self._lost

    def acquire(self) -> bool:
        """Acquires the lock. Returns False if another client still holds it when `timeout` ends."""
        refusal = self._take(None)
        if refusal and not is_busy(refusal):
            raise refusal
        return refusal is None

    def release(self) -> None:
        """Releases the lock, once `at_least` has passed. Raises LockLost if it was lost earlier. Does nothing in a forked child."""
        keeper = self._keeper
        if keeper is None or keeper.is_in_background or keeper.is_left:
            return
        is_kept = self._left_to_keep(keeper) > 0
        try:
            while left := self._left_to_keep(keeper):
                keeper.lost.wait(min(left, LOOK_S))
        finally:
            keeper.release()
        if is_kept and self._is_lost_after_work(keeper):
            return
        if keeper.state() != LOST:
            keeper.over.wait(RELEASE_S_MAX)  # After that, it goes on in the background.
        if keeper.state() == LOST:
            raise keeper.error()

    def __enter__(self) -> "Lock":
        actor = this_thread()
        for hold in actor.awaited():
            hold.over.wait(MOMENT_S)
        refusal = self._take(actor)
        if refusal:
            raise refusal
        return self

    def __exit__(self, kind: Optional[Type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]) -> None:
        try:
            self._skip_at_least(error)
            self.release()
            self._check_process()
        except LockLost:
            if error is None:
                raise

    def __call__(self, function: Function) -> Function:
        """Decorates a function or an `async def`, so that each call runs under the lock."""
        refuse_generator(function)
        if inspect.iscoroutinefunction(function):
            return self._again(AsyncLock)(function)

        @functools.wraps(function)
        def locked(*args: Any, **named: Any) -> Any:
            with self._again(Lock):
                result = function(*args, **named)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError(f"{function} returns a coroutine, which would run without the lock: decorate the `async def` itself")
            return result

        return cast(Function, locked)

    def _take(self, actor: Optional[Actor]) -> Optional[LeaseholdError]:
        keeper = self._hold(actor)
        try:
            self._use(keeper, is_block=actor is not None)
            keeper.start()
            keeper.noticed.wait()
            if keeper.notice:
                log.warning("%s", keeper.notice)
            keeper.settled.wait()
            return keeper.refusal()
        except BaseException:  # such as KeyboardInterrupt
            keeper.release()
            raise
