"""A request in flight from a hold to a node."""

from __future__ import annotations

from typing import Optional, Protocol

from ._state_machine import Request


class Sender(Protocol):
    """The originator of a call. It receives exactly one outcome unless it cancels the call, and never from within `send`."""

    def on_response(self, call: Call, status: int, body: object) -> bool:
        """Handles a response. Returns False if a healthy node would not have sent it."""

    def on_failure(self, call: Call, error: Exception) -> None: ...

    def on_interruption(self, call: Call) -> None:
        """Reports that the request must be retried, although the node is not at fault."""


class Transport(Protocol):
    """The connection or task that is currently responsible for a call."""

    def cancel(self, call: Call) -> None:
        """Abandons the call. Its response is ignored."""

    def on_overdue(self, call: Call) -> None:
        """Reports that the response is overdue. It is still delivered if it arrives."""


class Call:
    __slots__ = ("sender", "request", "transport", "number", "received_at_send", "addresses_tried")

    def __init__(self, sender: Sender, request: Request) -> None:
        self.sender, self.request = sender, request
        self.transport: Optional[Transport] = None
        self.number = 0
        """The request's `n` field on a WebSocket."""
        self.received_at_send = -1
        """How many messages that WebSocket had received when the request was written."""
        self.addresses_tried = 0
