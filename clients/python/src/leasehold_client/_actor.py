"""Who takes locks: a thread, a greenlet or a task. The cluster knows it by a name, and finds deadlocks with that."""

from __future__ import annotations

import itertools
import sys
import threading
import weakref
from typing import List, MutableMapping, Set

from ._core import HELD, WAITING
from ._keeper import Keeper

# So long, what an actor has left before may still be taken back under its name.
MOMENT_S = 0.25

_numbers = itertools.count(1)


class Actor:
    """What it has left counts against its next request, as long as the cluster has it: then it would wait for itself."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._name = f"{kind}-{next(_numbers)}"
        self._holds: Set[Keeper] = set()

    def left(self) -> List[Keeper]:
        """What it neither has nor awaits any more, though no node has said that it is taken back."""
        left = []
        for hold in self._holds.copy():
            if hold.is_gone or hold.is_left:
                self._holds.discard(hold)
            elif hold.state() not in (WAITING, HELD):
                left.append(hold)
        return left

    def awaited(self) -> List[Keeper]:
        """What it briefly waits for, to keep its name. A background release is worth that only while it holds other locks."""
        left = self.left()
        return left if len(left) < len(self._holds) else [hold for hold in left if not hold.is_in_background]

    def name(self) -> str:
        """Its name for the next request: a new one, if something is left under the old one."""
        if self._holds and self.left():
            self._name, self._holds = f"{self._kind}-{next(_numbers)}", set()
        return self._name

    def takes(self, hold: Keeper) -> None:
        self._holds.add(hold)


_actors: "MutableMapping[object, Actor]" = weakref.WeakKeyDictionary()


def actor_of(party: object, kind: str) -> Actor:
    return _actors.get(party) or _actors.setdefault(party, Actor(kind))


def this_thread() -> Actor:
    """Greenlets, as those of gevent, share a thread, but wait each on its own."""
    greenlet = sys.modules.get("greenlet")
    return actor_of(greenlet.getcurrent() if greenlet else threading.current_thread(), "thread")
