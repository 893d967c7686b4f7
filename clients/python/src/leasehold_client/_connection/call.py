"""A request in flight from a hold to a node."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

HOLD_PATH, LOSS_PATH, RELEASE_PATH = "/v1/hold", "/v1/await-loss", "/v1/release"
# The names of the calls on a WebSocket.
CALL_NAMES = {path: path.removeprefix("/v1/") for path in (HOLD_PATH, LOSS_PATH, RELEASE_PATH)}


@dataclass(eq=False)
class Request:
    """A request to send now. Times are in milliseconds."""

    __slots__ = ("number", "kind", "path", "body", "sent_at", "wait", "overdue_at", "is_quiet", "node")

    number: int
    kind: str
    """`NEW`, `ONGOING` or `RENEWAL`."""
    path: str
    body: Mapping[str, object]
    sent_at: float
    wait: float
    """How long the node may delay its response (the long poll duration). It is 0 for a loss poll, which has no limit."""
    overdue_at: float
    """When the request times out and is sent again."""
    is_quiet: bool
    """Whether no response is needed soon, so that the request starts no liveness checks."""
    node: str
    """The URL for error messages, which the transport sets."""

    @property
    def is_long_poll(self) -> bool:
        return self.wait > 0 or self.path == LOSS_PATH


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
    __slots__ = ("sender", "request", "destination", "channel", "abort", "number")

    destination: Destination

    def __init__(self, sender: Sender, request: Request) -> None:
        self.sender, self.request = sender, request
        self.channel: object = None
        """The WebSocket that carries the call, or None for plain HTTP."""
        self.abort: Callable[[Call], object] | None = None
        """Abandons the call. It is set while a connection or a task is responsible for the call."""
        self.number = 0
        """The request's `n` field on a WebSocket."""

    def shares_connection(self, other: Call) -> bool:
        """Returns whether both calls were sent on the same WebSocket, or as plain requests to the same address."""
        return self.destination is other.destination and self.channel is other.channel
