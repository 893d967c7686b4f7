"""What can go wrong."""

from __future__ import annotations

from typing import Mapping, Optional


class LeaseholdError(Exception):
    """Any error of this package, but for settings that make no sense: those are a ValueError.

    What it was made of are its `args`, because that is how other processes get a copy: with pickle, or with the JSON of a task queue.
    """

    def __str__(self) -> str:
        return str(self.args[0]) if self.args else ""


class NotAcquired(LeaseholdError):
    """Others have the lock, and it was not to be waited for, or no longer."""

    def __init__(self, message: str, reason: str, answer: Optional[Mapping[str, object]] = None) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """`held`, `timeout` or `deadlock`."""
        self.answer = answer or {}
        """What the node said: for `held` with `holders`, for `deadlock` with the `cycle`."""


class LockLost(LeaseholdError):
    """The lock is no longer held. Others may have it by now."""

    def __init__(self, message: str, reason: str, note: Optional[str] = None) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """`expired`, `forced`, `cancelled`, `lease_closed`, `forked` or `unknown`."""
        self.note = note
        """What an operator said who took it away."""


class Unavailable(LeaseholdError):
    """No node answers, or none can say what becomes of the request. Nothing is held."""


class Refused(LeaseholdError):
    """The cluster does not take such a request. docs/reference/errors.md explains the reasons."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """For programs, such as `INVALID_FIELD`, `TOKEN_NEEDED` or `LIMIT_REACHED`."""
