"""A request on its way from a hold to a node."""

from __future__ import annotations

from typing import Optional, Protocol

from ._state_machine import Request


class Sender(Protocol):
    """Receives exactly one outcome per call, unless it cancels the call, and never from within `send`."""

    def on_response(self, call: Call, status: int, body: object) -> bool:
        """Returns False if a working node would not have sent this response."""

    def on_failure(self, call: Call, error: Exception) -> None: ...

    def on_interruption(self, call: Call) -> None:
        """The request has to be repeated, although the node is not at fault."""


class Transport(Protocol):
    """The connection or task that currently has a call."""

    def cancel(self, call: Call) -> None:
        """The response no longer counts."""

    def on_overdue(self, call: Call) -> None:
        """The response is overdue, but still counts."""


class Call:
    __slots__ = ("sender", "request", "transport", "number", "received_at_send", "addresses_tried")

    def __init__(self, sender: Sender, request: Request) -> None:
        self.sender, self.request = sender, request
        self.transport: Optional[Transport] = None
        self.number = 0
        """Its `n` on a WebSocket."""
        self.received_at_send = -1
        """How many messages that WebSocket had received when the request was written."""
        self.addresses_tried = 0
