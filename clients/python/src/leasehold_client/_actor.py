"""Who takes locks: a thread, a greenlet or a task. The cluster knows it by a name, and finds deadlocks with that."""

from __future__ import annotations

import itertools
import sys
import threading
import weakref
from typing import List, MutableMapping, Set

from ._hold import Hold
from ._state_machine import HELD, WAITING

# So long, what an actor has left before may still be taken back under its name.
RELEASE_WAIT_S = 0.25

_actor_numbers = itertools.count(1)


class Actor:
    """What it has left counts against its next request, as long as the cluster has it: then it would wait for itself."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._name = f"{kind}-{next(_actor_numbers)}"
        self._holds: Set[Hold] = set()

    def pending_releases(self) -> List[Hold]:
        """What it neither has nor awaits any more, though no node has said that it is taken back."""
        pending = []
        for hold in self._holds.copy():
            if hold.is_removed or hold.is_inherited:
                self._holds.discard(hold)
            elif hold.state() not in (WAITING, HELD):
                pending.append(hold)
        return pending

    def releases_to_await(self) -> List[Hold]:
        """What it briefly waits for, to keep its name. A background release is worth that only while it holds other locks."""
        pending = self.pending_releases()
        return pending if len(pending) < len(self._holds) else [hold for hold in pending if not hold.is_background_release]

    def name(self) -> str:
        """Its name for the next request: a new one, if something is left under the old one."""
        if self._holds and self.pending_releases():
            self._name, self._holds = f"{self._kind}-{next(_actor_numbers)}", set()
        return self._name

    def add_hold(self, hold: Hold) -> None:
        self._holds.add(hold)


_actors: "MutableMapping[object, Actor]" = weakref.WeakKeyDictionary()


def actor_of(owner: object, kind: str) -> Actor:
    return _actors.get(owner) or _actors.setdefault(owner, Actor(kind))


def current_actor() -> Actor:
    """Greenlets, as those of gevent, share a thread, but wait each on its own."""
    greenlet = sys.modules.get("greenlet")
    return actor_of(greenlet.getcurrent() if greenlet else threading.current_thread(), "thread")
