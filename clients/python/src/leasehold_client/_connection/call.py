"""A request in flight from a hold to a node."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

HOLD_PATH, RELEASE_PATH = "/v1/hold", "/v1/release"


@dataclass(eq=False)
class Request:
    """A request to send now. Times are in milliseconds."""

    __slots__ = ("number", "kind", "path", "body", "sent_at", "wait", "overdue_at", "node")

    number: int
    kind: str
    """`NEW`, `ONGOING` or `RENEWAL`."""
    path: str
    body: Mapping[str, object]
    sent_at: float
    wait: float
    """How long the node may delay its response (the long poll duration)."""
    overdue_at: float
    """When the request times out and is sent again."""
    node: str
    """The URL for error messages, which the transport sets."""


class Sender(Protocol):
    """The originator of a call. It receives one outcome, and never from within a method that it has called."""

    def on_response(self, call: Call, status: int, body: object) -> None: ...

    def on_failure(self, call: Call, error: Exception) -> None: ...

    def on_interruption(self, call: Call) -> None:
        """Reports that the request must be retried, although the node is not at fault."""


class Destination(Protocol):
    def on_overdue(self, call: Call) -> None:
        """Records that the response is overdue. It is still delivered if it arrives."""


class Call:
    __slots__ = ("sender", "request", "destination", "abort", "number")

    destination: Destination

    def __init__(self, sender: Sender, request: Request) -> None:
        self.sender, self.request = sender, request
        self.abort: Callable[[Call], object] | None = None
        """Abandons the call. It is set while a connection or a task is responsible for the call."""
        self.number = 0
        """The request's `n` field on a WebSocket."""
