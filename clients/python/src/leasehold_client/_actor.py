"""Actors: the threads, green threads and tasks that acquire locks. The cluster uses their names to detect deadlocks.

A thread alone does not identify a holder. A web framework may enter a `with` block on a pool thread, and give that thread to another
request before the block ends. Each request has its own `contextvars` context, so a hold belongs to a thread and a context together.
A context that is copied during a hold inherits it.
"""

import asyncio
import itertools
import threading
import weakref
from collections.abc import Iterable, Mapping, MutableMapping
from contextvars import ContextVar

from ._adapters.green_threads import current_green_thread
from ._common.async_wait import running_loop
from ._hold.hold import Hold
from ._hold.state_machine import HELD, WAITING

# How long an acquire waits for each of its actor's pending releases before the actor switches to a new name.
RELEASE_WAIT_S = 0.25

_actor_numbers = itertools.count(1)


class Actor:
    """A thread, green thread or task, and its holds.

    Until a release is confirmed, the cluster may still attribute the hold to this actor, and report a false deadlock for its next request.
    """

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self.number = next(_actor_numbers)
        self._name = f"{kind}-{self.number}"
        self._holds: set[Hold] = set()

    def pending_releases(self) -> list[Hold]:
        """Returns the holds that have ended but whose removal no node has confirmed. Discards removed and inherited holds."""
        pending = []
        for hold in self._holds.copy():
            if hold.is_removed or hold.is_inherited:
                self._holds.discard(hold)
            elif hold.state() not in (WAITING, HELD):
                pending.append(hold)
        return pending

    def releases_to_await(self) -> list[Hold]:
        """Returns the pending releases to wait for briefly, so that the actor can keep its name.

        Background releases are included only if the actor has other active holds.
        """
        pending = self.pending_releases()
        return pending if len(pending) < len(self._holds) else [hold for hold in pending if not hold.is_background_release]

    def name(self) -> str:
        """Returns the name for the next request. Switches to a new name if releases are pending under the current one."""
        if self._holds and self.pending_releases():
            self._name, self._holds = f"{self._kind}-{next(_actor_numbers)}", set()
        return self._name

    def add_hold(self, hold: Hold) -> None:
        self._holds.add(hold)
        if self._kind == "thread":
            active = {thread: entry for thread, entry in _context_holds.get({}).items() if _any_active(entry[1])}
            _context_holds.set({**active, current_thread_actor(): (self, frozenset(self._holds))})

    def has_active_holds_besides(self, holds: frozenset[Hold]) -> bool:
        return _any_active(self._holds - holds)


def _any_active(holds: Iterable[Hold]) -> bool:
    return any(not hold.is_inherited and hold.state() in (WAITING, HELD) for hold in holds)


_actors: MutableMapping[object, Actor] = weakref.WeakKeyDictionary()
# For each thread: the actor of this context's latest `with` block on that thread, and the holds that the actor had then.
_context_holds: ContextVar[Mapping[Actor, tuple[Actor, frozenset[Hold]]]] = ContextVar("leasehold_holds")


def actor_of(owner: object, kind: str) -> Actor:
    return _actors.get(owner) or _actors.setdefault(owner, Actor(kind))


def current_task_actor() -> Actor | None:
    """Returns the actor for the current task, if any, even for the blocking API: tasks that share a thread must not share a lock."""
    loop = running_loop()
    task = asyncio.current_task(loop) if loop else None
    return actor_of(task, "task") if task else None


def current_thread_actor() -> Actor:
    """Returns the actor for the current green thread or thread. Green threads share a thread, but block independently."""
    green_thread = current_green_thread()
    return actor_of(threading.current_thread() if green_thread is None else green_thread, "thread")


def current_actor() -> Actor:
    """Returns the actor for a blocking acquire: a new one if the thread's active holds belong to another context."""
    thread = current_thread_actor()
    actor, holds = _context_holds.get({}).get(thread, (thread, frozenset()))
    # A task cannot move to another thread, so blocking its event loop does block every holder on that loop.
    return Actor("thread") if actor.has_active_holds_besides(holds) and not current_task_actor() else actor
