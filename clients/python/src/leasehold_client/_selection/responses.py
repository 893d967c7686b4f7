"""Classifies the responses that are not the result of their call."""

import re

from .constants import SLOW_DOWN_DEFAULT_MS, SLOW_DOWN_MAX_MS

# Verdicts: any other node would respond in the same way; another node may do better; the address gets too many requests.
FINAL, FAILED, SLOW_DOWN = "final", "failed", "slow-down"
# Kinds of requests: a read or an acquire that is not queued yet; a queued acquire or a release; a renewal.
NEW, ONGOING, RENEWAL = "new", "ongoing", "renewal"

_FINAL_STATUSES = (400, 401, 403, 405, 409, 413, 415, 429)


class ErrorResponse:
    def __init__(self, status: int, body: object, retry_after: str = "") -> None:
        """`body` is the parsed JSON, if any. `retry_after` is the Retry-After header."""
        fields = body if isinstance(body, dict) else {}
        reason, message, delay = fields.get("reason"), fields.get("message"), fields.get("retry_after_ms")
        self.reason = reason if isinstance(reason, str) else ""
        """Empty unless the response is from a node."""
        self.message = message if message and isinstance(message, str) else self.reason
        self.status = status
        self._body_delay = delay if isinstance(delay, (int, float)) and delay > 0 else 0
        self._header_delay = int(retry_after) * 1000 if re.fullmatch(" *[0-9]{1,9} *", retry_after) else 0

    def classify(self, kind: str) -> tuple[str, float]:
        """Returns the verdict, and how long to delay new acquires and reads.

        No error is final for a renewal: a lagging node may reject an access token that the others accept.
        """
        if self.reason in ("RATE_LIMITED", "BUSY"):
            return SLOW_DOWN, min(self._body_delay or SLOW_DOWN_DEFAULT_MS, SLOW_DOWN_MAX_MS)
        if not self.reason and self.status == 429 and kind == NEW:
            return SLOW_DOWN, min(self._header_delay or SLOW_DOWN_DEFAULT_MS, SLOW_DOWN_MAX_MS)
        if self.reason and (self.status in _FINAL_STATUSES or self.reason == "LEVEL_TOO_LOW") and kind != RENEWAL:
            return FINAL, 0
        return FAILED, min(self._header_delay, SLOW_DOWN_MAX_MS)

    def __str__(self) -> str:
        if self.reason:
            return f"{self.message} (HTTP {self.status})"
        if self.status == 429:
            return "HTTP 429 from a proxy, which limits the request rate"
        if self.status in (502, 503, 504):
            return f"HTTP {self.status} from a proxy, which has no healthy node at the moment"
        if self.status == 404:
            return "HTTP 404 from a proxy or another server: it has no node at the moment, or the address is wrong"
        return f"HTTP {self.status} from a proxy or another server, not from a Leasehold node"
