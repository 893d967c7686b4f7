"""The exceptions of this package."""

from collections.abc import Mapping


class LeaseholdError(Exception):
    """The base class of this package's exceptions. Invalid settings raise ValueError or TypeError instead.

    `args` holds the constructor's arguments, so that pickle and task queues can recreate the exception in another process.
    """

    def __str__(self) -> str:
        return str(self.args[0]) if self.args else ""


class NotAcquired(LeaseholdError):
    """Another client holds the lock, the wait timed out, or waiting would deadlock."""

    def __init__(self, message: str, reason: str, answer: Mapping[str, object] | None = None) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """`held`, `timeout`, `deadlock`, or `released` if a release cancelled the wait."""
        self.answer = answer or {}
        """The node's response. It has `holders` if the reason is `held`, and `cycle` if it is `deadlock`."""


class LockLost(LeaseholdError):
    """The lock is no longer held. Another client may already have acquired it."""

    _source: object = None
    """Identifies the hold that has reported this loss."""

    def __init__(self, message: str, reason: str, note: str | None = None) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """`expired`, `max_hold`, `forced`, `cancelled`, `lease_closed`, `released`, `forked` or `unknown`."""
        self.note = note
        """The reason that an operator gave for a force-release."""


class Unavailable(LeaseholdError):
    """No node is reachable, or the cluster has no quorum. The lock is not held."""


class Refused(LeaseholdError):
    """The cluster rejected the request."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message, reason)
        self.reason = reason
        """A machine-readable code, such as `TOKEN_NEEDED`, or `WAIT_CANCELLED` if someone has removed the request from the queue.

        See docs/reference/errors.md in the Leasehold repository.
        """
