"""A clock that goes on while the machine sleeps, and never goes back. It counts milliseconds."""

from __future__ import annotations

import sys
import threading
import time
from typing import Callable, Tuple

# Two clocks are never read at the same moment, and this must not add up. No machine sleeps for such a short time.
JITTER_MS = 50.0


class SuspendAwareClock:
    """The monotonic clock, and whatever the wall clock gains on it.

    The larger of the two would not do: after a correction of the wall clock, a dead lock would come alive.
    """

    def __init__(self, read: Callable[[], Tuple[float, float]]) -> None:
        self._read = read
        monotonic, wall = read()
        self._offsets = wall - monotonic, 0.0
        """How far the wall clock is ahead, and how long the machine has slept."""
        self._mutex = threading.RLock()  # A signal handler may come in between, and finds a pair that is true.

    def now(self) -> float:
        with self._mutex:
            wall_offset, suspended = self._offsets
            monotonic, wall = self._read()
            gain = wall - monotonic - wall_offset
            if gain > JITTER_MS:
                suspended += gain
            if gain > JITTER_MS or gain < 0:
                self._offsets = wall_offset + gain, suspended
            return monotonic + suspended


def system_clock() -> Callable[[], float]:
    """Linux, macOS and Windows have a clock that counts sleep. Elsewhere the wall clock tells of it."""
    if sys.platform == "win32":
        return lambda: time.monotonic() * 1000
    clock_id = getattr(time, "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)
    try:
        if clock_id is not None:
            time.clock_gettime(clock_id)
            return lambda: time.clock_gettime(clock_id) * 1000
    except OSError:  # an old kernel
        pass
    return SuspendAwareClock(lambda: (time.monotonic() * 1000, time.time() * 1000)).now
