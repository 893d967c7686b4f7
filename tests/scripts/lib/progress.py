"""Logs and waits for the steps of the scripts in tests/scripts/deploy."""

import time
from collections.abc import Callable


def log(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


def poll(what: str, condition: Callable[[], object], timeout_s: float, interval_s: float, diagnose: Callable[[], str] = str) -> None:
    """Waits until `condition` holds. After the timeout, exits with the text from `diagnose`."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"{diagnose()}\nFAILED: timed out waiting until {what}")
        time.sleep(interval_s)
    log(f"  {what}")
