"""The asyncio API."""

import asyncio
import builtins
import functools
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import TracebackType
from typing import Any, Literal, cast

from ._actor import RELEASE_WAIT_S, Actor, actor_of
from ._arguments import Name, Named
from ._base import CLOCK_CHECK_S, BaseLock, is_busy, is_timeout, reject_generator
from ._client import BaseLocks
from ._common.async_wait import running_loop, wait_until_set
from ._common.latch import Latch
from ._current import DecoratedCall
from ._hold.engine import CANCEL_S_MAX, RELEASE_S_MAX, release_timeouts
from ._hold.hold import Hold
from ._hold.state_machine import LOST
from ._info import Holder, LockEvent, LockInfo
from ._loss_scope import LossScope, forget_ended_blocks, outlived_hold
from ._reader import Reader
from ._thread_call import call_in_thread
from ._watch import AsyncWatch
from .errors import LeaseholdError, LockLost


class AsyncLocks(BaseLocks):
    """A Leasehold client for asyncio."""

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
    ) -> AsyncLock:
        """Describes a lock, or several to acquire atomically. Use it in `async with`, as a decorator, or via `acquire` and `release`.

        Call it for each use. `Locks.lock` describes the options.
        """
        return AsyncLock(self, names, timeout, ttl, metadata, lock_delay, at_least, min_hold, value, reentrant, max_hold, priority)

    async def get(self, name: Name) -> LockInfo:
        """Reads the state of a lock without acquiring it."""
        return await Reader(self, name).get().wait_async()

    async def list(self, prefix: str = "") -> builtins.list[LockInfo]:
        """Reads the locks that are in use and whose names start with `prefix`, sorted by name."""
        return await Reader(self, prefix, is_prefix=True).list().wait_async()

    async def leader(self, name: Name) -> Holder | None:
        """Returns the exclusive holder of a lock, or None."""
        return (await self.get(name)).leader

    def watch(self, name: Name) -> AsyncWatch[LockEvent]:
        """Yields every event of a lock after `async with` has entered the watch, once and in order."""
        return AsyncWatch(Reader(self, name).watch())

    def watch_prefix(self, prefix: str) -> AsyncWatch[LockEvent]:
        """Like `watch`, for all locks whose names start with `prefix`."""
        return AsyncWatch(Reader(self, prefix, is_prefix=True).watch())

    def watch_leader(self, name: Name) -> AsyncWatch[Holder | None]:
        """Yields the current leader or None, and then changes. A leader that is replaced quickly may be skipped."""
        return AsyncWatch(Reader(self, name).watch_leader())

    async def close(self) -> None:
        """Waits up to 3 s for pending background releases and reports. Held locks, watches and connections are not affected."""
        await wait_until_set(self._flush(), RELEASE_S_MAX)


class Loss(asyncio.Event):
    """The `lost` event. Unlike a plain `asyncio.Event`, it can be awaited from any event loop."""

    def __init__(self, latch: Latch) -> None:
        super().__init__()
        self.latch = latch

    def __repr__(self) -> str:
        return f"<Loss [{'set' if self.is_set() else 'unset'}]>"

    def is_set(self) -> bool:
        return self.latch.is_set

    def set(self) -> None:
        self.latch.set()

    async def wait(self) -> Literal[True]:
        if not self.latch.is_set:  # Otherwise the wait could be the `await` at which the loss cancels the block.
            await wait_until_set(self.latch)
        return True


class AsyncLock(BaseLock):
    """A lock that is renewed until it is released, even while the event loop is blocked.

    A loss cancels the `async with` block, which then raises LockLost, as a block under `asyncio.timeout` raises TimeoutError. As with a
    timeout, the client cancels the task that has entered the block, and does so once. A lock from `acquire` cancels nothing.

    While other threads run, a block that the client or `asyncio.run` cancels does not release the lock, unless it catches the cancellation
    and returns. `Lock` describes when such a lock ends. Any other cancelled block releases at once, so run threads with `to_thread`.

    The object can be acquired again once its block has ended. Tasks and `asyncio.to_thread` calls that a block had started when the client
    cancelled it keep that block's token, and their checks fail.
    """

    _lost: Loss | None = None
    _scopes: tuple[LossScope, ...] = ()
    """One for each running `async with` block of this object, outermost first."""

    @property
    def lost(self) -> asyncio.Event:
        """An event that is set when the lock is lost, but not when it is released. It may be read before the acquire.

        A block that is waiting for it resumes normally, and is cancelled at its next `await`.
        """
        latch = self._loss_latch()
        if self._lost is None or self._lost.latch is not latch:
            self._lost = Loss(latch)
        return self._lost

    async def acquire(self) -> bool:
        """Acquires the lock. Returns False if another client still holds it when `timeout` expires."""
        _check_loop()
        if outlived_hold(self._handle):
            forget_ended_blocks()
        error = await self._acquire(None)
        if error and not is_busy(error):
            raise error
        return error is None

    async def release(self) -> None:
        """Releases the lock, once `at_least` has passed and the functions of `to_thread` have returned.

        Raises LockLost if the lock was lost earlier. Does nothing in a forked child.
        """
        hold = self._hold
        if hold is None or hold.is_background_release or hold.is_inherited or self._leave_nested():
            return
        if running_loop() is None:  # The garbage collector is closing a task of an abandoned event loop, so nothing can be awaited.
            hold.release()
            return
        try:
            for pin in hold.pins.copy():
                await wait_until_set(pin)
            is_delayed = self._at_least_remaining(hold) > 0
            while is_delayed and (remaining := self._at_least_remaining(hold)):
                await wait_until_set(hold.done, min(remaining, CLOCK_CHECK_S))
        finally:
            hold.release()
        if is_delayed and self._log_if_lost(hold):
            return
        for timeout in release_timeouts() if hold.state() != LOST else ():
            await wait_until_set(hold.done, timeout)  # On timeout or cancellation, the release continues in the background.
        self._check_release(hold)

    async def to_thread[**Arguments, Result](
        self, function: Callable[Arguments, Result], /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Result:
        """Like `asyncio.to_thread`, but keeps the lock until `function` has returned, because a thread cannot be cancelled.

        A cancellation, including a timeout or a loss, is raised only after that, with the function's exception as its cause. A function
        that has not started by then is skipped. If the lock is not held when the function would start, this raises LockLost instead.

        The lock can still be lost, or reach `max_hold`, so a long function should call `check`. If `asyncio.run` cancels the wait, as
        on Ctrl-C or `sys.exit`, `lost` is set and `check` raises, but the lock is still renewed.
        """
        _check_loop()
        hold = self._caller_hold()
        if hold is None or not hold.was_granted:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        return await call_in_thread(hold, functools.partial(function, *args, **kwargs))

    async def __aenter__(self) -> AsyncLock:
        _check_loop()
        task = asyncio.current_task()
        actor = actor_of(task, "task") if task else None
        for hold in actor.releases_to_await() if actor else ():
            await wait_until_set(hold.done, RELEASE_WAIT_S)
        error = await self._acquire(actor)
        if error:
            raise error
        self._enter_block()
        if task and self._hold:
            self._scopes += (LossScope(self._hold, task, self._handle),)
        return self

    async def __aexit__(self, exc_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        scope = self._scopes[-1] if self._scopes else None
        self._scopes = self._scopes[:-1]
        loss = scope.close(error) if scope else None
        try:
            if self._end_block(error, is_cancelled_by_loss=scope is not None and scope.has_cancelled):
                self._skip_at_least(error)
                await self.release()
            self._raise_if_cut_short(error)
        except LockLost:
            if error is None:
                raise
        finally:
            self._leave_block()
        if loss:
            raise loss

    def __call__[Function: Callable[..., Awaitable[Any]]](self, function: Function) -> Function:
        """Decorates an `async def`, so that each call runs under the lock. It gets its token from `current_lock`."""
        reject_generator(function)

        @functools.wraps(function)
        async def locked(*args: Any, **kwargs: Any) -> Any:
            async with self._copy_as(AsyncLock) as lock:
                with DecoratedCall(lock):
                    return await function(*args, **kwargs)

        return cast(Function, locked)

    def _warn(self, hold: Hold, message: str) -> None:
        """Logs on another thread, because a blocked handler would keep every task of the event loop from seeing a loss."""
        hold.warn_in_background(message)

    def _caller_hold(self) -> Hold | None:
        """A block that the client cancels cannot wait for its threads. They must not pass a check with the hold of the next block."""
        return outlived_hold(self._handle) or self._hold

    def _detach_interrupted_hold(self) -> None:
        """Frees this object for the next acquire, which waits for that hold's expiry like the acquire of any other object.

        A hold that is kept until the exit stays attached, because only this object can release it.
        """
        hold = self._hold
        if hold and hold.is_interrupted and not hold.is_kept_for_exit:
            with suppress(ValueError):  # An earlier attempt may have removed it.
                self._holds.remove(hold)

    async def _acquire(self, actor: Actor | None) -> LeaseholdError | None:
        self._detach_interrupted_hold()
        if self._is_reentrant and self._reenter(is_with_block=actor is not None):
            return None
        hold = self._new_hold(actor)
        try:
            self._attach(hold, is_with_block=actor is not None)
            hold.start()
            await wait_until_set(hold.notice_ready)
            if hold.notice:
                self._warn(hold, hold.notice)
                await wait_until_set(hold.settled)
            error = hold.acquire_error()
            if is_timeout(error):
                await wait_until_set(hold.done, CANCEL_S_MAX)
            return error
        except BaseException:  # Includes task cancellation.
            hold.release()
            raise


def _check_loop() -> None:
    if running_loop() is None:
        raise RuntimeError("AsyncLocks requires a running asyncio event loop. With another event loop, use Locks on a worker thread")
