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

from ._clock import system_clock
from ._cluster import Cluster
from ._latch import Latch
from ._mailbox import Mailbox
from ._threads import start_thread, unpatched
from ._timers import Timers
from .errors import LeaseholdError

# How long an exit waits for releases. It allows for one unresponsive node, which costs up to 2.5 s.
SHUTDOWN_S_MAX = 3.0
ID_BATCH_SIZE = 32


class ActiveHold(Protocol):
    """A hold."""

    done: Latch

    def release(self) -> None: ...


class _Loop(asyncio.SelectorEventLoop):
    """Its timers go by the clock that counts sleep. That is also one that tests with a frozen time leave alone."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__(unpatched("selectors", "DefaultSelector")())
        self._now = now

    def time(self) -> float:
        return self._now()


class Engine:
    """Everything here but `call`, `now` and `end` is for its own thread."""

    def __init__(self) -> None:
        self.now = system_clock()
        self.client_id = secrets.token_hex(8)
        """Names this process to the cluster, which finds deadlocks with it."""
        self._process, self._is_inherited = os.getpid(), False
        self.loop = _Loop(lambda: self.now() / 1000)
        self.timers = Timers(self.loop)
        self._mailbox = Mailbox(self.loop)
        self._random_digits = ""
        self.clusters: Dict[Hashable, Cluster] = {}
        """By their settings: programs may make `Locks` for each use."""
        self._holds: Set[ActiveHold] = set()
        self._sockets: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()
        self._is_ticking = False
        self._thread_exits: List[Latch] = []
        """One for each thread, set at its end. The first thread runs the loop."""

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child of the one that the engine belongs to."""
        return self._is_inherited or os.getpid() != self._process

    def start(self) -> None:
        """May be called by several at once, and again after an interrupt."""
        if not self._thread_exits:
            start_thread(self._run)

    def call(self, function: Callable[[], object]) -> None:
        """Has it run in the thread of the engine. After the end of the program, and in a forked child, nothing happens."""
        if not self.is_inherited:
            self._mailbox.put(function)

    def new_id(self) -> str:
        """Reading random bytes releases the GIL, so one read serves many holds.

        The rest is discarded in the next pass of the loop: processes restored from one snapshot must not share ids.
        """
        if not self._random_digits:
            self._random_digits = secrets.token_hex(16 * ID_BATCH_SIZE)
            self.loop.call_soon(setattr, self, "_random_digits", "")
        digits, self._random_digits = self._random_digits[:32], self._random_digits[32:]
        return digits

    def register(self, hold: ActiveHold) -> None:
        self._holds.add(hold)
        if not self._is_ticking:
            self._is_ticking = True
            self.loop.call_later(1, self._tick)

    def unregister(self, hold: ActiveHold) -> None:
        self._holds.discard(hold)

    def track_socket(self, connection: socket.socket) -> None:
        self._sockets.add(connection)

    def shutdown(self) -> None:
        """Gives everything back, as the program ends."""
        holds = list(self._holds)
        for hold in holds:
            hold.release()
        deadline = time.monotonic() + SHUTDOWN_S_MAX
        for hold in holds:
            hold.done.wait(deadline - time.monotonic())
        self.call(self._stop)
        for exited in self._thread_exits:
            exited.wait(SHUTDOWN_S_MAX)

    def abandon(self) -> None:
        """In a forked child: it writes nothing to the sockets of its parent, and does not keep them open."""
        self._is_inherited = True
        for connection in list(self._sockets):
            try:
                os.close(connection.detach())
            except OSError:
                pass

    def _run(self) -> None:
        exited = Latch()
        self._thread_exits.append(exited)
        if self._thread_exits[0] is exited:
            asyncio.set_event_loop(self.loop)
            self.loop.run_forever()
        exited.set()

    def _stop(self) -> None:
        for cluster in self.clusters.values():
            cluster.close()
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.loop.call_soon(self.loop.call_soon, self.loop.stop)  # A cancelled task closes its socket in the second pass.

    def _tick(self) -> None:
        """Wakes the loop each second, because the machine may have slept. So whoever held a lock then soon hears of its loss."""
        self._is_ticking = bool(self._holds)
        if self._is_ticking:
            self.loop.call_later(1, self._tick)


_engines: Dict[int, Engine] = {}
"""That of this process, once it has one, by the process id."""
_inherited_engines: List[Engine] = []
_is_exiting = False


def engine() -> Engine:
    """The engine of this process."""
    if _is_exiting:
        if threading.current_thread().daemon:
            raise SystemExit  # It is about to be stopped anyway, and nobody wants to read of that.
        raise LeaseholdError(
            "cannot acquire a lock: the program is exiting and has already released its locks. "
            "Register atexit handlers that need a lock after importing leasehold_client, so that they run first"
        )
    process = os.getpid()
    if process not in _engines:
        _abandon_inherited_engines()  # Programs that embed Python, such as uWSGI, may fork without its hooks.
        created = Engine()
        # Of two threads, or of a thread and its signal handler, one is first.
        if _engines.setdefault(process, created) is not created:
            created.loop.close()
    current = _engines[process]
    current.start()
    return current


def _abandon_inherited_engines() -> None:
    """Leaves the engines of the processes from which this one was forked."""
    for process, inherited in tuple(_engines.items()):
        if process != os.getpid():
            inherited.abandon()
            _inherited_engines.append(inherited)
            _engines.pop(process, None)


def _shutdown_at_exit() -> None:
    global _is_exiting
    _is_exiting = True
    current = _engines.get(os.getpid())
    if current:
        current.shutdown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_abandon_inherited_engines)
atexit.register(_shutdown_at_exit)
