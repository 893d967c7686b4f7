"""The record of a trial, which is printed if it fails."""

from __future__ import annotations

import time


class Transcript:
    """Each line starts with the seconds since the transcript was created."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._start = time.monotonic()

    def append(self, *lines: str) -> None:
        seconds = time.monotonic() - self._start
        self.lines += (f"{seconds:7.3f} {line}" for line in lines)
