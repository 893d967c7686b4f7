"""Detects a connection that has gone silent, independently of any TTL."""

import math

from .constants import PING_WAIT_MS, PING_WAIT_ROUND_TRIPS, PING_WAITS, SILENCE_MS

NONE, PING, DEAD = "none", "ping", "dead"


class Liveness:
    def __init__(self, round_trip: float) -> None:
        """`round_trip` is the duration of the handshake."""
        self.due_at = math.inf
        """When `check` must be called next. Infinite while the connection is idle."""
        self._round_trip = round_trip
        self._is_pinged = False
        self._waits = 0

    def on_busy(self, now: float) -> None:
        """Starts the checks, unless they are running."""
        if self.due_at == math.inf:
            self.due_at, self._is_pinged = now + SILENCE_MS, False

    def on_message(self, now: float, round_trip: float) -> None:
        """`round_trip` is the time that a response in the message took, or infinite if it has none."""
        if round_trip < self._round_trip:
            self._round_trip = round_trip
        if self.due_at != math.inf:
            self.due_at, self._is_pinged = now + SILENCE_MS, False

    def check(self, now: float, is_busy: bool) -> str:
        """Returns what to do now. Each wait is measured from the previous check, so a paused client has time to read its messages."""
        if not is_busy:
            self.due_at = math.inf
        if now < self.due_at:
            return NONE
        wait = PING_WAIT_MS + PING_WAIT_ROUND_TRIPS * self._round_trip
        was_paused, self.due_at = now - self.due_at > wait, now + wait
        if not self._is_pinged:
            self._is_pinged, self._waits = True, 0
            return PING
        if not was_paused:
            self._waits += 1
        if self._waits < PING_WAITS:
            return NONE
        self.due_at = math.inf
        return DEAD
