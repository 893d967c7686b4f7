"""Cancels an `async with` block when its lock is lost, the way `asyncio.timeout` does when its time is up."""

import asyncio
import weakref
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from ._hold.hold import Hold
from ._hold.state_machine import LOST

# How many iterations of the event loop a block needs to resume from a wait for `lost`. The longest common form is `asyncio.wait` or
# `gather`: one iteration finishes the waiting task, one runs its callbacks, and one resumes the block.
WAKE_ITERATIONS = 3

# The scope of the latest block that this context has entered or inherited. A copy that was made in a block keeps it after the block's end.
_context_scope: ContextVar[LossScope | None] = ContextVar("leasehold_loss_scope", default=None)


class LossScope:
    """One `async with` block. It cancels the task that has entered the block, at most once.

    All methods but `_on_loss` run on the task's event loop, so a block is never cancelled after `close`.
    """

    def __init__(self, hold: Hold, task: asyncio.Task[Any], handle: object) -> None:
        """`handle` identifies the lock object."""
        self.has_cancelled = False
        """Whether the loss has cancelled the block, directly or through a task group."""
        self._handle = handle
        self._is_open = True
        self._hold = hold
        # The engine references this scope. An abandoned task must still be collected, because that releases its lock.
        self._task = weakref.ref(task)
        self._earlier_cancellations = task.cancelling()
        self._outer = _nearest_open(_context_scope.get())
        _context_scope.set(self)
        hold.loss_detected.add_callback(self._on_loss)

    def close(self, error: BaseException | None) -> BaseException | None:
        """Ends the scope of a block that `error` has ended. Returns the LockLost to raise instead, if any."""
        self._is_open = False
        self._outer = _nearest_open(self._outer)  # Blocks that overlap without nesting must not form an endless chain.
        self._hold.loss_detected.remove_callback(self._on_loss)
        if _context_scope.get() is self:  # An exit may run in another context.
            _context_scope.set(self._outer)
        loss = self._undo_cancellation(error)
        # A task's check can fail before the client's cancellation arrives. Its group then cancels the block instead, and wraps the loss.
        if isinstance(error, BaseExceptionGroup) and self._hold.state() == LOST and self._hold.has_reported(error):
            self.has_cancelled = True
            return self._loss_from(asyncio.CancelledError())
        return loss

    def _undo_cancellation(self, error: BaseException | None) -> BaseException | None:
        """Returns the LockLost that replaces the client's cancellation, if that has ended the block."""
        task = self._task()
        if not (self.has_cancelled and task):
            return None
        if task.uncancel() > self._earlier_cancellations or task is not asyncio.current_task(task.get_loop()):
            return None  # Something else has cancelled this task, too, and must receive its CancelledError.
        if isinstance(error, asyncio.CancelledError):
            return self._loss_from(error)
        if isinstance(error, GeneratorExit):  # The cancellation has reached the consumer of a generator, which is now closing it.
            return self._loss_from(asyncio.CancelledError())
        if error is not None:
            for part in (error, *(error.exceptions if isinstance(error, BaseExceptionGroup) else ())):
                self._insert_loss(part)
        return None

    def _loss_from(self, cancellation: asyncio.CancelledError) -> BaseException:
        """The cause shows the enclosing blocks that the client has interrupted their work, too."""
        loss = self._hold.error()
        loss.__cause__ = cancellation
        return loss

    def _insert_loss(self, error: BaseException) -> None:
        """Adds the loss to the contexts of an error that has replaced the cancellation, as a failed cleanup does."""
        while (context := error.__context__) is not None:
            if isinstance(context, asyncio.CancelledError):
                error.__context__ = self._loss_from(context)
                error.__context__.__context__ = context
                return
            error = context

    def _on_loss(self, _latch: object) -> None:
        """Runs on the thread that has detected the loss.

        A block may wait for `lost` in order to stop its other tasks. If that wait raised CancelledError, those tasks would go on without
        the lock. The wait therefore returns first, and the block is cancelled at its next `await`.
        """
        if task := self._task():
            with suppress(RuntimeError):  # The loop is closed.
                task.get_loop().call_soon_threadsafe(self._cancel_after, WAKE_ITERATIONS if self._hold.is_loss_awaited else 0)

    def _cancel_after(self, iterations: int) -> None:
        task = self._task()
        if not (task and self._is_open and self._hold.is_in_use):
            return
        if iterations:
            task.get_loop().call_soon(self._cancel_after, iterations - 1)
        # The blocks of a reentrant lock share one cancellation. A second one would cut their cleanup short.
        elif not any(scope.has_cancelled and scope._hold is self._hold for scope in _open_scopes(self)):
            self.has_cancelled = task.cancel(str(self._hold.error()))


def is_in_cancelled_block() -> bool:
    """Returns whether the client has cancelled a block that encloses the caller, or that has started the calling task."""
    return any(scope.has_cancelled for scope in _open_scopes(_context_scope.get()))


def enclosing_holds() -> Iterator[Hold]:
    """Yields the holds of the running blocks that enclose the caller, or that have started the calling task."""
    return (scope._hold for scope in _open_scopes(_context_scope.get()))


def outlived_hold(handle: object) -> Hold | None:
    """Returns the hold of the block that has started the calling task or thread, if that block has ended without waiting for it.

    That is a block that the client has cancelled or interrupted, or whose `to_thread` functions still run. A task that any other block has
    left behind follows the lock object to its next hold. Only blocks of the object with this `handle` count.
    """
    scope = _context_scope.get()
    while scope and scope._handle is not handle:
        scope = scope._outer
    if scope and not scope._is_open and (scope.has_cancelled or scope._hold.is_interrupted or scope._hold.pins):
        return scope._hold
    return None


def forget_ended_blocks() -> None:
    """Detaches the caller from the ended blocks that have started it."""
    _context_scope.set(_nearest_open(_context_scope.get()))


def _open_scopes(scope: LossScope | None) -> Iterator[LossScope]:
    """Yields `scope` and the scopes around it, innermost first, without those that have ended."""
    while scope := _nearest_open(scope):
        yield scope
        scope = scope._outer


def _nearest_open(scope: LossScope | None) -> LossScope | None:
    while scope and not scope._is_open:
        scope = scope._outer
    return scope
