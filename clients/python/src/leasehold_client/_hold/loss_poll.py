"""The request with which a holder learns of a loss between two renewals. Times are in milliseconds."""

import math

from .._connection.call import LOSS_PATH, Request
from .._selection.responses import ONGOING

# A lock that is held for less than this needs no loss poll.
DELAY_MS = 250.0


class LossPoll:
    """Once a poll has ended, only a successful renewal opens another.

    The holders of a failed node therefore reconnect in the order of their deadlines, and a node that rejects the call causes no busy loop.
    """

    __slots__ = ("request", "due_at")

    def __init__(self) -> None:
        self.request: Request | None = None
        """The open poll."""
        self.due_at = math.inf
        """When to open a poll. Infinite while one is open."""

    def on_grant(self, now: float) -> None:
        self.due_at = now + DELAY_MS

    def on_renewal(self, now: float) -> None:
        if self.request is None:
            self.due_at = min(self.due_at, now)

    def open(self, number: int, hold_id: object, token: str, now: float) -> Request:
        self.request = Request(number, ONGOING, LOSS_PATH, {"id": hold_id, "token": token}, now, 0.0, math.inf, True, "")
        self.due_at = math.inf
        return self.request

    def end(self) -> None:
        self.request, self.due_at = None, math.inf

    def end_if_numbered(self, number: int) -> bool:
        """Ends the poll if it is the request with this number, and returns whether it was."""
        if self.request is None or self.request.number != number:
            return False
        self.end()
        return True
