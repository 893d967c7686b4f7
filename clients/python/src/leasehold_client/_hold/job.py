"""Runs a coroutine on the engine thread for a thread or task of the application."""

import asyncio
from collections.abc import Awaitable, Callable

from .._common.async_wait import wait_until_set
from .._common.latch import Latch
from .engine import Engine, exit_error


class Job[T]:
    """Like `asyncio.run_coroutine_threadsafe`, but without a mutex; `Latch` explains why."""

    _result: T

    def __init__(self, engine: Engine, function: Callable[[], Awaitable[T]]) -> None:
        self._engine, self._function = engine, function
        self._done = Latch()
        self._error: Exception | None = None
        engine.stopped.add_callback(self._done.set)
        engine.call(self._start)

    def wait(self) -> T:
        try:
            self._done.wait()
        finally:
            self.cancel()
        return self._unwrap()

    async def wait_async(self) -> T:
        try:
            await wait_until_set(self._done)
        finally:
            self.cancel()
        return self._unwrap()

    def cancel(self) -> None:
        self._engine.stopped.remove_callback(self._done.set)
        if not self._done.is_set:
            self._engine.call(lambda: self._task.cancel())

    def _unwrap(self) -> T:
        if self._error:
            raise self._error
        if not hasattr(self, "_result"):
            raise exit_error()
        return self._result

    def _start(self) -> None:
        self._task: asyncio.Task[None] = self._engine.loop.create_task(self._run())

    async def _run(self) -> None:
        try:
            self._result = await self._function()
        except Exception as error:
            self._error = error
        self._done.set()
