"""Describes failed requests for error messages."""

import os
import ssl
from typing import NamedTuple

from .._selection.responses import ErrorResponse

# From least to most informative. The highest-ranked failure is reported to the user.
RANK_NO_CONNECTION, RANK_NO_RESPONSE, RANK_BAD_RESPONSE = range(3)
TIMED_OUT = "request timed out"


class ProtocolError(Exception):
    """The peer sent data that a Leasehold node would never send."""


class Unresponsive(Exception):
    """A read timed out, or a connection failed its liveness check."""


class PingFailed(Unresponsive):
    """The node is running, but cannot serve requests."""


class Failure(NamedTuple):
    node: str
    message: str
    rank: int = RANK_NO_CONNECTION
    status: int | None = None
    """The HTTP status, if the failure is a response."""

    @property
    def has_doubled_prefix(self) -> bool:
        return self.node.endswith("/v1") and self.status == 404

    def __str__(self) -> str:
        message = "HTTP 404: remove /v1 from the address, because the client adds it" if self.has_doubled_prefix else self.message
        return f"{self.node}: {message}" if self.node else message


def describe_response(node: str, response: ErrorResponse) -> Failure:
    return Failure(node, str(response), RANK_BAD_RESPONSE, response.status)


def describe_error(node: str, error: Exception) -> Failure:
    """Describes a transport error, with a hint on how to fix it where possible."""
    message, rank = str(error) or type(error).__name__, RANK_NO_CONNECTION
    if isinstance(error, ConnectionRefusedError):
        message = "connection refused: is the node running? (set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`)"
    elif isinstance(error, ConnectionError) and error.errno:
        message = os.strerror(error.errno)
    elif isinstance(error, ssl.SSLCertVerificationError):
        message = f"{error.verify_message} (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)"
        rank = RANK_BAD_RESPONSE
    elif isinstance(error, ssl.SSLError):
        message = f"{error.reason or error} (if this node does not use TLS, use an http:// address)"
    elif isinstance(error, (ProtocolError, Unresponsive)):
        rank = RANK_BAD_RESPONSE if isinstance(error, (ProtocolError, PingFailed)) else RANK_NO_RESPONSE
    return Failure(node, message, rank)
