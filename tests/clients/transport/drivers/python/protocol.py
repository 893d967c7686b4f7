"""What the two Python drivers share. ../../README.md has the protocol."""

from __future__ import annotations

import os
import sys

from leasehold_client import AsyncLock, LeaseholdError, Lock, Refused, Unavailable


def report(handle: str, event: str, text: object = "") -> None:
    # One system call, so that the lines of different threads do not mix.
    os.write(1, (f"{handle} {event} {text}".replace("\n", " ") + "\n").encode())


def report_error(handle: str, error: Exception) -> None:
    report(handle, "unavailable" if isinstance(error, Unavailable) else "rejected" if isinstance(error, Refused) else "error", repr(error))


def report_check(handle: str, lock: Lock | AsyncLock) -> None:
    try:
        lock.check()
        report(handle, "valid")
    except LeaseholdError:
        report(handle, "invalid")


def timeout(wait: str) -> float | None:
    return None if wait == "forever" else sys.float_info.max if wait == "longest" else int(wait) / 1000
