"""The driver for Python's blocking API."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any

from driver import LEADER_TTL_S, Driver, Work, report
from leasehold_client import LeaseholdError, Lock, Locks
from leasehold_client.testing import FakeLocks
from shutdown import EXIT_STEPS, outlive_sigint


def serve(calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]]], is_reused: bool) -> None:
    while is_reused or not calls.empty():
        function, result = calls.get()
        try:
            result.set_result(function())
        except Exception as error:
            result.set_exception(error)


class ThreadDriver(Driver):
    client_type, fake_type = Locks, FakeLocks

    def __init__(self) -> None:
        self._workers: dict[str, SimpleQueue[Any]] = {}

    async def call(self, function: Callable[[], Any], worker: str = "") -> Any:
        result: Future[Any] = Future()
        calls = self._workers.get(worker) or SimpleQueue()
        calls.put((function, result))
        if worker not in self._workers:
            # An executor would join its threads at exit.
            threading.Thread(target=serve, args=(calls, bool(worker)), daemon=True).start()
            if worker:
                self._workers[worker] = calls
        return await asyncio.wrap_future(result)

    async def lead(self, handle: str, locks: Locks, name: str, has_hook: bool) -> None:
        def work() -> None:
            with locks.lock(name, ttl=LEADER_TTL_S) as lock:
                report(handle, "held", lock.token)
                lock.lost.wait()
                report(handle, "stopped", lock.token)

        def hook() -> None:
            try:
                locks.lock(name).acquire()
            except LeaseholdError as error:
                report(handle, "hook-ended", error)

        worker = threading.Thread(target=work, daemon=True)
        worker.start()
        EXIT_STEPS.append(worker.join)
        if has_hook:
            EXIT_STEPS.append(hook)

    async def spawn(self, lock: Lock, start: Callable[[], object]) -> None:
        lock.acquire()
        start()

    async def delegate(self, lock: Lock, start: Callable[[], Future[None]]) -> None:
        with lock:
            start().result()

    def enter(self, lock: Lock) -> Lock:
        return lock.__enter__()

    async def own(self, lock: Lock, work: Work, worker: str) -> None:
        def run(loop: asyncio.AbstractEventLoop = asyncio.get_running_loop()) -> None:
            with lock:
                asyncio.run_coroutine_threadsafe(work(), loop).result()

        await self.call(run, worker)

    async def follow(self, start: Callable[[], Any], on_start: Callable[[Any], None], on_item: Callable[[Any], None]) -> None:
        def run() -> None:
            with start() as watch:
                on_start(watch)
                for item in watch:
                    on_item(item)

        await self.call(run)


if __name__ == "__main__":
    # `asyncio.run` would cancel the work under a lock, and so release the lock before the exit does.
    outlive_sigint(lambda: asyncio.new_event_loop().run_until_complete(ThreadDriver().main()))
