"""The driver for Python's asyncio API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from driver import LEADER_TTL_S, Driver, Work, report
from leasehold_client import AsyncLock, AsyncLocks, LeaseholdError
from leasehold_client.testing import AsyncFakeLocks
from shutdown import EXIT_STEPS, outlive_sigint


async def despite_losses(work: Coroutine[Any, Any, Any]) -> Any:
    """Awaits the work even if a loss cancels this task, because only a command may end it. No other cancellation has a message."""
    task = asyncio.create_task(work, eager_start=True)
    while True:
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError as cancellation:
            if not cancellation.args:
                task.cancel()
                raise


async def serve(calls: asyncio.Queue[tuple[Callable[[], Any], asyncio.Future[Any]]]) -> None:
    while True:
        function, result = await despite_losses(calls.get())
        try:
            result.set_result(await function())
        except Exception as error:
            result.set_exception(error)


class TaskDriver(Driver):
    client_type, fake_type = AsyncLocks, AsyncFakeLocks

    def __init__(self) -> None:
        self._workers: dict[str, tuple[asyncio.Queue[Any], asyncio.Task[None]]] = {}

    async def call(self, function: Callable[[], Any], worker: str = "") -> Any:
        if not worker:
            return await function()
        if worker not in self._workers:
            calls: asyncio.Queue[Any] = asyncio.Queue()
            self._workers[worker] = calls, asyncio.create_task(serve(calls))
        result = asyncio.get_running_loop().create_future()
        self._workers[worker][0].put_nowait((function, result))
        return await result

    async def lead(self, handle: str, locks: AsyncLocks, name: str, has_hook: bool) -> None:
        def hook() -> None:
            try:
                asyncio.run(locks.lock(name).acquire())
            except LeaseholdError as error:
                report(handle, "hook-ended", error)

        if has_hook:
            EXIT_STEPS.append(hook)
        with suppress(asyncio.CancelledError):  # The exit may cancel the wait for the lock.
            async with locks.lock(name, ttl=LEADER_TTL_S) as lock:
                report(handle, "held", lock.token)
                with suppress(asyncio.CancelledError):
                    await lock.lost.wait()
                report(handle, "stopped", lock.token)

    async def spawn(self, lock: AsyncLock, start: Callable[[], object]) -> None:
        await lock.acquire()
        start()

    async def delegate(self, lock: AsyncLock, start: Callable[[], Future[None]]) -> None:
        with suppress(asyncio.CancelledError):
            async with lock:
                await asyncio.wrap_future(start())

    def enter(self, lock: AsyncLock) -> Any:
        return lock.__aenter__()

    async def own(self, lock: AsyncLock, work: Work, worker: str) -> None:
        async def run() -> None:
            async with lock:
                await despite_losses(work())

        await self.call(run, worker)

    async def follow(self, start: Callable[[], Any], on_start: Callable[[Any], None], on_item: Callable[[Any], None]) -> None:
        async with start() as watch:
            on_start(watch)
            async for item in watch:
                on_item(item)


if __name__ == "__main__":
    outlive_sigint(lambda: asyncio.run(TaskDriver().main()))
