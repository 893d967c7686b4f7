"""What the two Python drivers share. ../../README.md has the protocol."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from typing import Any
from urllib.parse import unquote

from shutdown import EXIT_STEPS, exit_on_sigterm

# isort: split
from leasehold_client import Holder, LockEvent, LockInfo, LockLost, Named, NotAcquired, Refused, Unavailable, permits, shared
from load import Load

Work = Callable[[], Coroutine[Any, Any, None]]
ERRORS = {NotAcquired: "busy", Unavailable: "unavailable", Refused: "rejected", LockLost: "lost", asyncio.CancelledError: "cancelled"}
LEADER_TTL_S = 600
_output = threading.Lock()


class Thrown(Exception):
    """The failure of the work under a lock."""


def report(handle: str, event: str, text: object = "") -> None:
    unwritten = (f"{handle} {event} {text}".replace("\n", " ") + "\n").encode(errors="replace")
    with _output:
        # The timer of shutdown.py interrupts a write that waits for room in the pipe.
        while unwritten:
            unwritten = unwritten[os.write(1, unwritten) :]


def report_error(handle: str, error: BaseException) -> None:
    report(handle, "deadlock" if getattr(error, "reason", "") == "deadlock" else ERRORS.get(type(error), "error"), error)


def start_worker(handle: str, lock: Any, stop_file: str) -> Future[None]:
    """Starts a thread that never touches the lock, and that the exit waits for. Returns its result."""
    result: Future[None] = Future()
    result.set_running_or_notify_cancel()

    def work() -> None:
        while not os.path.exists(stop_file):
            time.sleep(0.05)
        report(handle, "worked")
        result.set_result(None)

    if stop_file != "-":
        worker = threading.Thread(target=work, daemon=True)
        worker.start()
        EXIT_STEPS.append(worker.join)
    report(handle, "held", lock.token)
    return result


def parse_lock(text: str) -> Named:
    name, _, mode = map(unquote, text.partition(":"))
    count, _, limit = mode.partition("/")
    return permits(name, int(count), limit=int(limit)) if limit else shared(name) if mode else name


def describe_lock(info: LockInfo) -> object:
    fields = "owner", "token", "mode", "slot", "slots", "value", "metadata"
    holders = [{name: getattr(holder, name) for name in fields} for holder in info.holders]
    return {
        "holders": [{**holder, "token": str(holder["token"])} for holder in holders],
        "reservations": [{"token": str(one.token), "slot": one.slot, "slots": one.slots} for one in info.reservations],
        "waiters": info.waiter_count,
        "is_free": info.is_free,
    }


def describe_item(item: LockEvent | Holder | None) -> tuple[str, str]:
    if isinstance(item, LockEvent):
        return ("gap", "") if item.type == "gap" else ("event", f"{item.type} {item.name} {item.token}")
    return "leader", f"{item.token} {item.value}" if item else "none"


class Handle:
    """An acquire and its lock, a read, a watch, or a load."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.lock: Any = None
        self.load = Load()
        self.cancel: Callable[[], object] = lambda: None
        self.finish: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        # A release that finds a loss reports its result before the `lost` event does.
        self.releasing = asyncio.Lock()


class Driver(ABC):
    """Reads the commands on an event loop. The subclass runs each call of its API where that API needs it."""

    client_type: Callable[..., Any]
    fake_type: Callable[..., Any]

    @abstractmethod
    async def call(self, function: Callable[[], Any], worker: str = "") -> Any:
        """Returns the result of a call that blocks or is awaited. Calls with the same `worker` run in one thread or task."""

    @abstractmethod
    def enter(self, lock: Any) -> Any:
        """Starts a `with` block that `release` ends."""

    @abstractmethod
    async def own(self, lock: Any, work: Work, worker: str) -> None:
        """Runs the work in a `with` block."""

    @abstractmethod
    async def follow(self, start: Callable[[], Any], on_start: Callable[[Any], None], on_item: Callable[[Any], None]) -> None:
        """Starts a watch, and iterates over it until it is closed."""

    @abstractmethod
    async def lead(self, handle: str, locks: Any, name: str, has_hook: bool) -> None:
        """Starts a block that returns on a stop. With `has_hook`, the last step of the exit acquires the same lock."""

    @abstractmethod
    async def spawn(self, lock: Any, start: Callable[[], object]) -> None:
        """Acquires the lock on the main thread, and calls `start`."""

    @abstractmethod
    async def delegate(self, lock: Any, start: Callable[[], Future[None]]) -> None:
        """Runs a block on the main thread that calls `start`, and waits for its result."""

    async def main(self) -> None:
        lines = asyncio.StreamReader(limit=1 << 20)
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        self._fake = self.fake_type() if os.environ.get("DRIVER_FAKE") else None
        self._name, self._hook = "driver", "none"
        self._clients: dict[str, Any] = {}
        self._nodes: dict[str, str | None] = defaultdict(lambda: None)
        self._handles: dict[str, Handle] = {}
        self._objects: dict[str, Any] = {}
        # The event loop keeps only weak references to tasks.
        self._tasks: set[asyncio.Task[None]] = set()
        report("driver", "ready")
        async for line in lines:
            command, _, rest = line.decode().rstrip("\n").partition(" ")
            if command == "client":
                self._name, self._hook = rest.split()
            elif command == "nodes":
                self._nodes[self._name] = rest
                self._clients.pop(self._name, None)
            elif command == "exit":
                sys.exit(0)
            else:
                name, *words = rest.split() or [self._name]
                try:
                    self._execute(command, self._handles.setdefault(name, Handle(name)), words)
                except Exception as error:
                    report_error(name, error)
                await asyncio.sleep(0)  # The command starts before the next one can cancel it.

    def _client(self) -> Any:
        name = self._name
        if name not in self._clients:
            hooks: dict[str, Callable[[Any], object]] = {
                "log": lambda lock: report(f"{name}-reports", lock.outcome, lock.names[0]),
                "throw": lambda _: 1 / 0,
                "block": lambda _: threading.Event().wait(),
            }
            create = partial(self.fake_type, share=self._fake) if self._fake else partial(self.client_type, self._nodes[name])
            self._clients[name] = create(owner=name, on_lock=hooks.get(self._hook))
        return self._clients[name]

    def _start(self, handle: Handle, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        async def run() -> None:
            try:
                await work
            except (Exception, asyncio.CancelledError) as error:
                report_error(handle.name, error)

        task = asyncio.create_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _execute(self, command: str, handle: Handle, words: list[str]) -> None:
        if command in ("acquire", "run"):
            handle.cancel = self._start(handle, self._acquire(handle, command, self._describe_request(handle, *words))).cancel
        elif command == "orderly":
            exit_on_sigterm()
            EXIT_STEPS.insert(0, partial(report, "orderly", "waiting"))
            report("orderly", "done")
        elif command in ("lead", "exit-hook"):
            self._start(handle, self.lead(handle.name, self._client(), unquote(words[0]), has_hook=command == "exit-hook"))
        elif command in ("spawn", "delegate"):
            lock = self._client().lock(unquote(words[0]), ttl=int(words[1]) / 1000)
            self._start(handle, getattr(self, command)(lock, partial(start_worker, handle.name, lock, words[2])))
        elif command == "finish":
            handle.finish.set_result(words[0])
        elif command == "cancel":
            handle.cancel()
        elif command == "check":
            report(handle.name, "invalid" if self._loss(handle) else "valid")
        elif command == "token":
            report(handle.name, "token", handle.lock.token)
        elif command == "await-loss":
            self._start(handle, self._report_loss(handle, handle.lock.lost))
        elif command == "release":
            self._start(handle, self._release(handle))
        elif command == "background":
            handle.lock.release_in_background()
            report(handle.name, "returned")
        elif command == "lose":
            self._client().lose(unquote(words[0]))
            report(handle.name, "done")
        elif command == "load":
            handle.cancel = handle.load.stop
            self._start(handle, self._run_load(handle, *words))
        elif command == "count":
            report(handle.name, "cycles", f"{handle.load.cycles} {time.monotonic_ns()}")
        elif command == "close":
            self._start(handle, self._close(handle, self._client()))
        else:
            function = partial(getattr(self._client(), command.replace("-", "_")), unquote(words[0]))
            self._start(handle, self._watch(handle, function) if command.startswith("watch") else self._read(handle, function))

    def _describe_request(self, handle: Handle, locks: str, ttl_ms: str, wait: str, *words: str) -> tuple[str, bool]:
        """Creates the handle's lock. Returns its worker, and whether it waits without a limit."""
        options: dict[str, Any] = {name: unquote(value) for name, _, value in (word.partition("=") for word in words)}
        options.update({name: int(options[name]) / 1000 for name in ("min_hold", "max_hold", "at_least", "lock_delay") if name in options})
        options["priority"] = int(options.get("priority", 0))
        task, actor, shared_object = options.pop("task", ""), options.pop("actor", ""), options.pop("object", "")
        timeout = None if wait == "forever" else sys.float_info.max if wait == "longest" else int(wait) / 1000
        names = map(parse_lock, locks.split(","))
        handle.lock = self._client().lock(*names, timeout=timeout, ttl=int(ttl_ms) / 1000 or None, reentrant=bool(task), **options)
        if shared_object:
            handle.lock = self._objects.setdefault(f"{self._name}/{shared_object}", handle.lock)
        return f"{self._name}/{task or actor}" if task or actor else "", timeout is None

    async def _acquire(self, handle: Handle, command: str, request: tuple[str, bool]) -> None:
        (worker, is_unlimited), lock, lost = request, handle.lock, handle.lock.lost

        def on_grant() -> None:
            handle.cancel = lambda: None
            report(handle.name, "held", " ".join(map(str, (lock.token, *lock.slots_of(next(iter(lock.tokens)))))))
            self._start(handle, self._report_loss(handle, lost))

        async def work() -> None:
            on_grant()
            if await handle.finish == "throw":
                raise Thrown

        if command == "run":
            try:
                await self.own(lock, work, worker)
                report(handle.name, "done", "ok")
            except (Thrown, LockLost) as error:
                if not handle.finish.done():
                    raise
                report(handle.name, "done", "threw" if isinstance(error, Thrown) else "lost")
        # Only a `with` block takes part in deadlock detection, and raises an error that explains why the lock is busy.
        elif await self.call(lock.acquire if is_unlimited and not worker else partial(self.enter, lock), worker):
            on_grant()
        else:
            report(handle.name, "busy")

    def _loss(self, handle: Handle) -> LockLost | None:
        try:
            handle.lock.check()
        except LockLost as error:
            return error
        return None

    async def _report_loss(self, handle: Handle, lost: Any) -> None:
        await self.call(lost.wait)
        async with handle.releasing:
            report(handle.name, "lost", self._loss(handle))

    async def _release(self, handle: Handle) -> None:
        async with handle.releasing:
            try:
                await self.call(handle.lock.release)
                report(handle.name, "released", "ok")
            except LockLost:
                report(handle.name, "released", "lost")

    async def _close(self, handle: Handle, locks: Any) -> None:
        await self.call(locks.close)
        report(handle.name, "closed")

    async def _run_load(self, handle: Handle, library: str, addresses: str, callers: str, _clients: str, _names: str, prefix: str) -> None:
        await handle.load.run(library, addresses, int(callers), prefix)
        report(handle.name, "ended")

    async def _read(self, handle: Handle, read: Callable[[], Any]) -> None:
        result = await self.call(read)
        report(handle.name, "result", json.dumps([info.name for info in result] if isinstance(result, list) else describe_lock(result)))

    async def _watch(self, handle: Handle, start: Callable[[], Any]) -> None:
        def on_start(watch: Any) -> None:
            handle.cancel = watch.close
            report(handle.name, "started")

        await self.follow(start, on_start, lambda item: report(handle.name, *describe_item(item)))
        report(handle.name, "ended")
