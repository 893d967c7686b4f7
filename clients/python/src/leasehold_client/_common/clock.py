"""A monotonic clock, in milliseconds, that keeps running while the machine is suspended."""

import sys
import threading
import time
from collections.abc import Callable

# Wall clock gains up to this size are treated as jitter: the two clocks are never read at the same instant, and that error must not
# accumulate. No real suspend is this short.
JITTER_MS = 50.0


class SuspendAwareClock:
    """The monotonic clock plus any time that the wall clock gains on it.

    Using the maximum of the two clocks would be unsafe: setting the wall clock back would revive an expired lock.
    """

    def __init__(self, read: Callable[[], tuple[float, float]]) -> None:
        self._read_clocks = read
        monotonic, wall = read()
        self._offsets = wall - monotonic, 0.0
        """The wall clock's offset from the monotonic clock, and the total time spent suspended."""
        self._mutex = threading.RLock()  # Reentrant for signal handlers, which always see a consistent `_offsets` pair.

    def now(self) -> float:
        with self._mutex:
            wall_offset, suspended = self._offsets
            monotonic, wall = self._read_clocks()
            gain = wall - monotonic - wall_offset
            if gain > JITTER_MS:
                suspended += gain
            if gain > JITTER_MS or gain < 0:
                self._offsets = wall_offset + gain, suspended
            return monotonic + suspended


def system_clock() -> Callable[[], float]:
    """Returns a clock that includes suspend time. Linux, macOS and Windows provide one; elsewhere the wall clock reveals a suspend."""
    if sys.platform == "win32":
        return lambda: time.monotonic() * 1000
    clock_id = getattr(time, "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)
    try:
        if clock_id is not None:
            time.clock_gettime(clock_id)
            return lambda: time.clock_gettime(clock_id) * 1000
    except OSError:  # Old kernels do not support this clock.
        pass
    return SuspendAwareClock(lambda: (time.monotonic() * 1000, time.time() * 1000)).now
