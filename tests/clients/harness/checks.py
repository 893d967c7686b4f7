"""How a scenario waits, fails and is skipped."""

from __future__ import annotations

from launcher.processes import Hang, bounded, until

__all__ = ["Failure", "Hang", "Skipped", "bounded", "require", "require_equal", "until"]


class Failure(Exception):
    """The client behaved incorrectly."""


class Skipped(Exception):
    """The machine lacks something that the scenario needs."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def require_equal(actual: object, expected: object) -> None:
    require(actual == expected, f"expected {expected!r}, but got {actual!r}")
