"""Locks for asyncio."""

from __future__ import annotations

import asyncio
import functools
from types import TracebackType
from typing import Any, Awaitable, Callable, Literal, Optional, Type, TypeVar, cast

from ._actor import MOMENT_S, Actor, actor_of
from ._ask import LOOK_S, RELEASE_S_MAX, Connected, Hold, Named, is_busy, refuse_generator
from ._awaiting import until_set
from ._core import LOST
from ._latch import Latch
from ._notices import log
from .errors import LeaseholdError, LockLost

Function = TypeVar("Function", bound=Callable[..., Awaitable[Any]])


class AsyncLocks(Connected):
    """A Leasehold client for asyncio."""

    def lock(
        self,
        *names: Named,
        timeout: Optional[float] = None,
        ttl: Optional[float] = None,
        metadata: str = "",
        lock_delay: float = 0.0,
        at_least: float = 0.0,
    ) -> "AsyncLock":
        """Describes a lock, or several to acquire atomically. Use it in `async with`, as a decorator, or via `acquire` and `release`.

        `timeout` is the longest wait in seconds: None waits indefinitely, 0 is a try-lock. `ttl` overrides the lease TTL. `metadata` is
        shown to other clients. After a loss, the lock cannot be acquired for `lock_delay` seconds. A release waits until the lock has been
        held for `at_least` seconds, so that a short cron job does not run again on a host whose clock is behind.
        """
        return AsyncLock(self, names, timeout, ttl, metadata, lock_delay, at_least)

    async def close(self) -> None:
        """Waits up to 3 s for pending background releases. Held locks and the connections, which clients share, are not affected."""
        await until_set(self._flush(), RELEASE_S_MAX)


class Loss(asyncio.Event):
    """An event for the tasks of all event loops. Those of asyncio are for one."""

    def __init__(self, latch: Latch) -> None:
        # `super().__init__` needs an event loop in this thread on Python 3.9.
        self.latch = latch

    def __repr__(self) -> str:
        return f"<Loss [{'set' if self.is_set() else 'unset'}]>"

    def is_set(self) -> bool:
        return self.latch.is_set

    def set(self) -> None:
        self.latch.set()

    async def wait(self) -> Literal[True]:
        await until_set(self.latch)
        return True


class AsyncLock(Hold):
    """A lock that is renewed until it is released, even while the event loop is blocked."""

    _lost: Optional[Loss] = None

    @property
    def lost(self) -> asyncio.Event:
        """An event that is set when the lock is lost, but not when it is released."""
        keeper = self._keeper
        if keeper is None:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        if self._lost is None or self._lost.latch is not keeper.lost:
            self._lost = Loss(keeper.lost)
        if keeper.is_left:
            self._lost.set()
        return self._lost

    async def acquire(self) -> bool:
        """Acquires the lock. Returns False if another client still holds it when `timeout` ends."""
        _check_loop()
        refusal = await self._take(None)
        if refusal and not is_busy(refusal):
            raise refusal
        return refusal is None

    async def release(self) -> None:
        """Releases the lock, once `at_least` has passed. Raises LockLost if it was lost earlier. Does nothing in a forked child."""
        keeper = self._keeper
        if keeper is None or keeper.is_in_background or keeper.is_left:
            return
        is_kept = self._left_to_keep(keeper) > 0
        try:
            while is_kept and (left := self._left_to_keep(keeper)):
                await until_set(keeper.over, min(left, LOOK_S))
        finally:
            keeper.release()
        if is_kept and self._is_lost_after_work(keeper):
            return
        if keeper.state() != LOST:
            await until_set(keeper.over, RELEASE_S_MAX)  # After that, or if this task is cancelled, it goes on in the background.
        if keeper.state() == LOST:
            raise keeper.error()

    async def __aenter__(self) -> "AsyncLock":
        _check_loop()
        task = asyncio.current_task()
        actor = actor_of(task, "task") if task else None
        for hold in actor.awaited() if actor else ():
            await until_set(hold.over, MOMENT_S)
        refusal = await self._take(actor)
        if refusal:
            raise refusal
        return self

    async def __aexit__(self, kind: Optional[Type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]) -> None:
        try:
            self._skip_at_least(error)
            await self.release()
            self._check_process()
        except LockLost:
            if error is None:
                raise

    def __call__(self, function: Function) -> Function:
        """Decorates an `async def`, so that each call runs under the lock."""
        refuse_generator(function)

        @functools.wraps(function)
        async def locked(*args: Any, **named: Any) -> Any:
            async with self._again(AsyncLock):
                return await function(*args, **named)

        return cast(Function, locked)

    async def _take(self, actor: Optional[Actor]) -> Optional[LeaseholdError]:
        keeper = self._hold(actor)
        try:
            self._use(keeper, is_block=actor is not None)
            keeper.start()
            await until_set(keeper.noticed)
            if keeper.notice:
                log.warning("%s", keeper.notice)
                await until_set(keeper.settled)
            return keeper.refusal()
        except BaseException:  # such as the cancellation of this task
            keeper.release()
            raise


def _check_loop() -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError("AsyncLocks requires a running asyncio event loop. With trio, use Locks in trio.to_thread.run_sync") from None
