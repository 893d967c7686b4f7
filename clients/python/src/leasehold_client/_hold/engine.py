"""The engine: one background thread with an event loop that runs all holds of this process, for the blocking and asyncio APIs.

Locks are therefore renewed while application threads are busy or their event loop is blocked, unless a call keeps the
GIL. A forked child creates its own engine, because it does not inherit the thread and must not touch the parent's
state.
"""

import asyncio
import atexit
import os
import secrets
import socket
import sys
import threading
import time
import weakref
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Protocol

from .._adapters.green_threads import unpatched, uses_green_threads
from .._common.children import run_after_children
from .._common.clock import system_clock
from .._common.latch import Latch
from .._common.mailbox import Mailbox
from .._common.threads import has_other_application_threads, start_thread
from .._common.timers import Timers
from .._selection.constants import PAUSE_MS, PAUSES_MAX, RELEASE_WAIT_MS
from ..errors import LeaseholdError
from .callbacks import Callbacks
from .cluster import Cluster
from .finalization import LeftHold, release_all, run_when_finalizing

# How long a release, `close` or an exit waits for confirmation from a node.
RELEASE_S_MAX = RELEASE_WAIT_MS / 1000
# How long an acquire that has timed out waits for its cancellation, in case the process is frozen or killed next.
CANCEL_S_MAX = 0.25
# How long an exit waits for the work under a lock to stop, and how often it checks.
EXIT_GRACE_S, EXIT_POLL_S = 3.0, 0.02
ID_BATCH_SIZE = 32
IN_USE_CAUSE = "another green thread may still be working under it. Release it before the program exits, or when `lock.lost` is set"
UNCONFIRMED_CAUSE = "no node has confirmed its release"


class ActiveHold(LeftHold, Protocol):
    """The interface that the engine needs to release a hold at exit."""

    done: Latch
    lost: Latch
    is_in_use: bool
    is_interrupted: bool

    @property
    def is_queued(self) -> bool: ...

    @property
    def is_kept_for_exit(self) -> bool: ...

    @property
    def may_outlive_process(self) -> bool: ...

    def lock_keys(self) -> Sequence[Hashable]: ...

    def stop(self) -> None: ...

    def mark_crashed(self) -> None: ...

    def release(self) -> None: ...


class _Loop(asyncio.SelectorEventLoop):
    """An event loop whose clock includes suspend time. The clock is also unaffected by application tests that freeze time."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__(unpatched("selectors", "DefaultSelector")())
        self._now = now

    def time(self) -> float:
        return self._now()


class Engine:
    """Runs the holds. Holds, clusters and timers belong to the engine thread; other threads submit work through `call`."""

    def __init__(self) -> None:
        self.now = system_clock()
        self.client_id = secrets.token_hex(8)
        """Identifies this process to the cluster, for deadlock detection."""
        self._process, self._is_inherited = os.getpid(), False
        self.loop = _Loop(lambda: self.now() / 1000)
        self.timers = Timers(self.loop)
        self.callbacks = Callbacks()
        self._mailbox = Mailbox(self.loop)
        self._random_digits = ""
        self.clusters: dict[Hashable, Cluster] = {}
        """Keyed by settings, so that a program that creates a `Locks` for each use still shares connections."""
        self.holds: set[ActiveHold] = set()
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self._is_ticking = self.is_exiting = False
        self.stopped = Latch()
        """Set at exit, once no read or watch can continue."""
        self._thread_exits: list[Latch] = []
        """One latch per started thread, set when it exits. Only the first thread runs the loop."""

    @property
    def is_inherited(self) -> bool:
        """Whether this engine was inherited from a parent process through a fork."""
        return self._is_inherited or os.getpid() != self._process

    def start(self) -> None:
        """Starts the engine thread. Safe to call concurrently, and again after an interrupt."""
        if not self._thread_exits:
            start_thread(self._run)

    def call(self, function: Callable[[], object]) -> None:
        """Schedules `function` on the engine thread. Has no effect after shutdown or in a forked child."""
        if not self.is_inherited:
            self._mailbox.put(function)

    def new_id(self) -> str:
        """Returns a random hold id.

        Random bytes are read in batches, because each read releases the GIL. Unused bytes are discarded in the next loop iteration, so that
        processes restored from the same snapshot do not share ids.
        """
        if not self._random_digits:
            self._random_digits = secrets.token_hex(16 * ID_BATCH_SIZE)
            self.loop.call_soon(setattr, self, "_random_digits", "")
        digits, self._random_digits = self._random_digits[:32], self._random_digits[32:]
        return digits

    def register(self, hold: ActiveHold) -> None:
        self.holds.add(hold)
        if not self._is_ticking:
            self._is_ticking = True
            self.loop.call_later(1, self._tick)

    def unregister(self, hold: ActiveHold) -> None:
        self.holds.discard(hold)

    def track_socket(self, connection: socket.socket) -> None:
        self._sockets.add(connection)

    def shutdown(self) -> None:
        """Ends all waits, and signals the work to stop. Called at exit. docs/reference/clients.md has the rule, under "Exit".

        If a lock is left while another thread can run, the engine keeps renewing it, through all later exit handlers.
        """
        holds = self._stop_all()
        in_use = self._await_work(holds)
        holds -= in_use
        deadline = time.monotonic() + RELEASE_S_MAX
        for hold in holds:
            hold.done.wait(deadline - time.monotonic())
        reported = Latch()
        self.call(lambda: self.callbacks.flush(reported))
        reported.wait(deadline - time.monotonic())
        if in_use and not uses_green_threads():
            self._release_when_finalizing()
        else:
            _report_expiry(in_use, IN_USE_CAUSE)  # Green threads are never stopped: any destructor can switch to them.
            _report_expiry(holds, UNCONFIRMED_CAUSE)
        if not in_use:
            self.call(self._stop)
            for exited in self._thread_exits:
                exited.wait(RELEASE_S_MAX)
        self.stopped.set()

    def abandon(self) -> None:
        """Disables the engine in a forked child, and closes the inherited sockets without writing to them."""
        self._is_inherited = True
        for connection in list(self._sockets):
            try:
                os.close(connection.detach())
            except OSError:
                pass

    def _stop_all(self) -> set[ActiveHold]:
        """Ends all waits, and makes every later check fail. Returns all holds."""
        stopped = Latch()

        def stop_all() -> None:
            self.is_exiting = True
            for hold in list(self.holds):
                hold.stop()
            stopped.set()

        self.call(stop_all)
        stopped.wait(RELEASE_S_MAX)
        return self.holds.copy()

    def _await_work(self, holds: set[ActiveHold]) -> set[ActiveHold]:
        """Gives the program the grace period to release its locks, and releases them if no other thread remains. Returns the rest."""
        deadline = time.monotonic() + EXIT_GRACE_S
        while True:
            is_alone = not has_other_application_threads()
            for hold in holds:
                if is_alone or not hold.is_in_use:
                    if _has_crashed():
                        hold.mark_crashed()
                    hold.release()
                else:
                    hold.lost.set()
            holds = {hold for hold in holds if hold.is_in_use and not hold.done.is_set}
            # An interrupted block has ended, so there is no release to wait for.
            if all(hold.is_interrupted for hold in holds) or time.monotonic() >= deadline:
                return holds
            time.sleep(EXIT_POLL_S)

    def _release_when_finalizing(self) -> None:
        loop = _Loop(lambda: self.now() / 1000)  # Its constructor logs, which is no longer safe then.

        def release() -> None:
            if not self.is_inherited:
                left = [hold for hold in self.holds if hold.may_outlive_process]
                for hold in left if _has_crashed() else ():
                    hold.mark_crashed()
                released = loop.run_until_complete(release_all(left))
                loop.close()
                _report_expiry((hold for hold in left if hold not in released), UNCONFIRMED_CAUSE)

        run_when_finalizing(release)

    def _run(self) -> None:
        exited = Latch()
        self._thread_exits.append(exited)
        if self._thread_exits[0] is exited:
            asyncio.set_event_loop(self.loop)
            self.loop.run_forever()
        exited.set()

    def _stop(self) -> None:
        for cluster in self.clusters.values():
            for endpoint in cluster.transport.pool.addresses:
                endpoint.close()
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.loop.call_soon(self.loop.call_soon, self.loop.stop)  # A cancelled task needs two iterations to close its socket.

    def _tick(self) -> None:
        """Wakes the loop every second while there are holds, so that a lock that expired during a suspend is reported promptly."""
        self._stop_waits_for_kept_locks()
        self._is_ticking = bool(self.holds)
        if self._is_ticking:
            self.loop.call_later(1, self._tick)

    def _stop_waits_for_kept_locks(self) -> None:
        """The exit waits for each non-daemon thread. It would never end if that thread waited for a lock that is kept until the exit."""
        kept = {(hold.cluster, key) for hold in self.holds if hold.is_kept_for_exit for key in hold.lock_keys()}
        for hold in list(self.holds) if kept else ():
            if hold.is_queued and any((hold.cluster, key) in kept for key in hold.lock_keys()):
                hold.stop()


_engines: dict[int, Engine] = {}
"""Engines by process id. Each is created on first use."""
_inherited_engines: list[Engine] = []
_is_exiting = False


def engine() -> Engine:
    """Returns this process's engine, starting it if necessary."""
    if _is_exiting:
        raise exit_error()
    process = os.getpid()
    if process not in _engines:
        _abandon_inherited_engines()  # Programs that embed Python may skip its fork hooks.
        created = Engine()
        # Another thread or a signal handler may have created an engine first.
        if _engines.setdefault(process, created) is not created:
            created.loop.close()
    current = _engines[process]
    current.start()
    return current


def release_timeouts() -> Iterator[float]:
    """Yields the time to wait for a release, and again if that wait has ended in a pause of this process."""
    for _ in range(1 + PAUSES_MAX):
        due_at = time.monotonic() + RELEASE_S_MAX
        yield RELEASE_S_MAX
        if time.monotonic() <= due_at + PAUSE_MS / 1000:
            return


def exit_error() -> BaseException:
    """Returns the exception for an acquire or a read that the program's exit prevents."""
    if threading.current_thread().daemon:
        return SystemExit()  # Daemon threads are about to be stopped anyway, so exit without a traceback.
    return LeaseholdError(
        "cannot acquire a lock: the program is exiting. "
        "Register atexit handlers that need a lock after importing leasehold_client, so that they run first"
    )


def _has_crashed() -> bool:
    """Returns whether an uncaught exception has ended the program.

    The interpreter stores its traceback before the exit handlers run. So do a prompt and test runners, which then go on. A runner's
    traceback does not begin at the bottom of the stack.
    """
    traceback = getattr(sys, "last_traceback", None)
    return traceback is not None and traceback.tb_frame.f_back is None and not hasattr(sys, "ps1")


def _report_expiry(holds: Iterable[ActiveHold], cause: str) -> None:
    """Bypasses `logging` and `sys.stderr`, which an earlier exit handler may have closed. Skips a blocked stderr, which would hang."""
    if names := ", ".join(str(hold) for hold in holds if hold.may_outlive_process):
        message = f"leasehold: exiting without releasing {names}, which stays held until its lease expires: {cause}\n"
        with suppress(OSError):
            if os.name != "posix" or unpatched("select", "select")([], [2], [], 0)[1]:
                os.write(2, message.encode(errors="replace"))


def _abandon_inherited_engines() -> None:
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
# A child process may be doing the work under a lock.
atexit.register(run_after_children, _shutdown_at_exit)
