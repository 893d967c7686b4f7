"""The driver for Python's blocking API."""

from __future__ import annotations

import asyncio
import atexit
import threading
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, Callable

# Exit handlers run in reverse order, so these run after the client's.
LATE_HOOKS: list[Callable[[], None]] = []
atexit.register(lambda: [hook() for hook in LATE_HOOKS])

from driver import Driver, Work, report  # noqa: E402
from leasehold_client import LeaseholdError, Lock, Locks  # noqa: E402
from leasehold_client.testing import FakeLocks  # noqa: E402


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

    def execute_at_exit(self, command: str, handle: str, locks: Locks, name: str) -> None:
        def work() -> None:
            with locks.lock(name) as lock:
                report(handle, "held", lock.token)
                lock.lost.wait()
                report(handle, "stopped", lock.token)

        def hook() -> None:
            worker.join()
            try:
                locks.lock(name).acquire()
            except LeaseholdError as error:
                report(handle, "hook-ended", error)

        worker = threading.Thread(target=work, daemon=True)
        worker.start()
        if command == "exit-hook":
            LATE_HOOKS.append(hook)

    def share(self, handle: str, lock: Lock, use: str) -> None:
        lock.acquire()
        token = lock.token
        uses: dict[str, Callable[[], object]] = {
            "check": lock.check,
            "token": lambda: lock.token,
            "poll": lock.lost.is_set,
            "timed-wait": lambda: lock.lost.wait(0.001),
            "none": lambda: None,
        }

        def work() -> None:
            uses[use]()
            report(handle, "held", token)
            lock.lost.wait()
            report(handle, "lost")
            threading.Event().wait()

        threading.Thread(target=work, daemon=True).start()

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
    asyncio.new_event_loop().run_until_complete(ThreadDriver().main())
