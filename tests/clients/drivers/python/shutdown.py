"""The orderly shutdown of both Python drivers. It must be imported before the client, so that its exit handler runs after the client's."""

from __future__ import annotations

import atexit
import signal
import sys
import threading
from collections.abc import Callable

assert "leasehold_client" not in sys.modules

# Python runs a handler only when its main thread wakes, so it misses a signal that arrives just before an unbounded wait.
# This timer interrupts every wait. It stops last, before the interpreter restores the fatal default action.
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
atexit.register(signal.setitimer, signal.ITIMER_REAL, 0)

EXIT_STEPS: list[Callable[[], object]] = []
atexit.register(lambda: [step() for step in EXIT_STEPS])


def exit_on_sigterm() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))


def outlive_sigint(main: Callable[[], object]) -> None:
    """Runs `main`, and keeps the program running if SIGINT interrupts it."""
    signal.signal(signal.SIGINT, signal.default_int_handler)  # Shells start background jobs with SIGINT ignored.
    try:
        main()
    except KeyboardInterrupt:
        threading.Event().wait()
