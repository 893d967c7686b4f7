"""What carries the holds of this process: one thread with an event loop, for blocking users and for those of asyncio.

So a lock is kept while a thread computes, and while an event loop is blocked. A forked child gets an engine of its own: it must not touch
anything of its parent's, and does not have its thread.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import secrets
import socket
import threading
import time
import weakref
from typing import Callable, Dict, Hashable, List, Protocol, Set

from ._clock import clock_of_this_machine
from ._cluster import Cluster
from ._latch import Latch
from ._mailbox import Mailbox
from ._threads import original, start_thread
from ._timers import Timers
from .errors import LeaseholdError

# How long an exit waits for releases. It allows for one unresponsive node, which costs up to 2.5 s.
END_S_MAX = 3.0
ID_BATCH = 32


class Carried(Protocol):
    """A hold."""

    over: Latch

    def release(self) -> None: ...


class _Loop(asyncio.SelectorEventLoop):
    """Its timers go by the clock that counts sleep. That is also one that tests with a frozen time leave alone."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__(original("selectors", "DefaultSelector")())
        self._now = now

    def time(self) -> float:
        return self._now()


class Engine:
    """Everything here but `call`, `now` and `end` is for its own thread."""

    def __init__(self) -> None:
        self.now = clock_of_this_machine()
        self.client = secrets.token_hex(8)
        """Names this process to the cluster, which finds deadlocks with it."""
        self._process, self._is_left = os.getpid(), False
        self.loop = _Loop(lambda: self.now() / 1000)
        self.timers = Timers(self.loop)
        self._mailbox = Mailbox(self.loop)
        self._random_digits = ""
        self.clusters: Dict[Hashable, Cluster] = {}
        """By their settings: programs may make `Locks` for each use."""
        self._holds: Set[Carried] = set()
        self._sockets: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()
        self._is_watching = False
        self._runs: List[Latch] = []
        """One for each thread, set at its end. The first thread runs the loop."""

    @property
    def is_left(self) -> bool:
        """Whether this process is a forked child of the one that the engine belongs to."""
        return self._is_left or os.getpid() != self._process

    def start(self) -> None:
        """May be called by several at once, and again after an interrupt."""
        if not self._runs:
            start_thread(self._run)

    def call(self, function: Callable[[], object]) -> None:
        """Has it run in the thread of the engine. After the end of the program, and in a forked child, nothing happens."""
        if not self.is_left:
            self._mailbox.put(function)

    def new_id(self) -> str:
        """Reading random bytes releases the GIL, so one read serves many holds.

        The rest is discarded in the next pass of the loop: processes restored from one snapshot must not share ids.
        """
        if not self._random_digits:
            self._random_digits = secrets.token_hex(16 * ID_BATCH)
            self.loop.call_soon(setattr, self, "_random_digits", "")
        digits, self._random_digits = self._random_digits[:32], self._random_digits[32:]
        return digits

    def carry(self, hold: Carried) -> None:
        self._holds.add(hold)
        if not self._is_watching:
            self._is_watching = True
            self.loop.call_later(1, self._watch)

    def drop(self, hold: Carried) -> None:
        self._holds.discard(hold)

    def opened(self, connection: socket.socket) -> None:
        self._sockets.add(connection)

    def end(self) -> None:
        """Gives everything back, as the program ends."""
        holds = list(self._holds)
        for hold in holds:
            hold.release()
        end = time.monotonic() + END_S_MAX
        for hold in holds:
            hold.over.wait(end - time.monotonic())
        self.call(self._stop)
        for run in self._runs:
            run.wait(END_S_MAX)

    def leave(self) -> None:
        """In a forked child: it writes nothing to the sockets of its parent, and does not keep them open."""
        self._is_left = True
        for connection in list(self._sockets):
            try:
                os.close(connection.detach())
            except OSError:
                pass

    def _run(self) -> None:
        run = Latch()
        self._runs.append(run)
        if self._runs[0] is run:
            asyncio.set_event_loop(self.loop)
            self.loop.run_forever()
        run.set()

    def _stop(self) -> None:
        for cluster in self.clusters.values():
            cluster.close()
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.loop.call_soon(self.loop.call_soon, self.loop.stop)  # A cancelled task closes its socket in the second pass.

    def _watch(self) -> None:
        """Wakes the loop each second, because the machine may have slept. So whoever held a lock then soon hears of its loss."""
        self._is_watching = bool(self._holds)
        if self._is_watching:
            self.loop.call_later(1, self._watch)


_engines: Dict[int, Engine] = {}
"""That of this process, once it has one, by the process id."""
_left: List[Engine] = []
_is_ending = False


def engine() -> Engine:
    """The engine of this process."""
    if _is_ending:
        if threading.current_thread().daemon:
            raise SystemExit  # It is about to be stopped anyway, and nobody wants to read of that.
        raise LeaseholdError(
            "cannot acquire a lock: the program is exiting and has already released its locks. "
            "Register atexit handlers that need a lock after importing leasehold_client, so that they run first"
        )
    process = os.getpid()
    if process not in _engines:
        _leave()  # Programs that embed Python, such as uWSGI, may fork without its hooks.
        made = Engine()
        # Of two threads, or of a thread and its signal handler, one is first.
        if _engines.setdefault(process, made) is not made:
            made.loop.close()
    mine = _engines[process]
    mine.start()
    return mine


def _leave() -> None:
    """Leaves the engines of the processes from which this one was forked."""
    for process, parents in tuple(_engines.items()):
        if process != os.getpid():
            parents.leave()
            _left.append(parents)
            _engines.pop(process, None)


def _end() -> None:
    global _is_ending
    _is_ending = True
    mine = _engines.get(os.getpid())
    if mine:
        mine.end()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave)
atexit.register(_end)
