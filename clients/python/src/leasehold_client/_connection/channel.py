"""A WebSocket connection to a node, multiplexing the requests of any number of holds."""

import asyncio
import json
import math
from typing import Any, Protocol

from .._selection.constants import BATCH_BYTES_MAX, IDLE_MS, UPGRADE_FALLBACK_MS, UPGRADE_RETRY_MS
from .._selection.liveness import DEAD, PING, Liveness
from .._selection.responses import FINAL, ErrorResponse
from .call import CALL_NAMES, LOSS_PATH, RELEASE_PATH, Call
from .dialer import Dialer
from .failure import PingFailed, ProtocolError, Unresponsive
from .frames import CLOSE, NORMAL_CLOSURE, TEXT, Closed, frame, is_accepted, new_key, read_message, upgrade_headers
from .http import read_head, request_head
from .token import AccessToken

# The maximum number of requests per message. This many typical requests fit within BATCH_BYTES_MAX.
BATCH_MAX = 256
TOKEN_REVOKED = 1008
# The numbers of calls start at 1.
PING_MESSAGE, PING_NUMBER = b'[{"n":0,"call":"ping"}]', 0

# Raises on NaN, as `str.encode` does on a lone surrogate. Sending either would make the node close the shared connection.
_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class TokenReplaced(Exception):
    """The node rejected the access token, and a newer one is available."""


def is_result(status: int, body: object) -> bool:
    """Returns whether a response is the result of a hold or release request."""
    if status != 200 or not isinstance(body, dict):
        return False
    state = body.get("state")
    return "locks" in body if state == "held" else state in ("waiting", "lost", "refused") or isinstance(body.get("released"), bool)


class ChannelOwner(Protocol):
    def on_open(self) -> None: ...

    def on_retired(self, channel: Channel) -> None: ...

    def on_role(self, channel: Channel, is_leader: bool, has_release: bool, now: float) -> None:
        """Reports the role in a message. `has_release` is whether the message responds to a release."""

    def on_upgrade_failure(self, calls: list[Call]) -> None:
        """Takes over the calls that were waiting for a failed or slow upgrade."""

    def on_end(self, channel: Channel, calls: list[Call], error: Exception) -> None:
        """Reports that the connection broke or never opened. `calls` have no outcome yet."""

    def post(self, call: Call) -> None: ...

    def record_success(self, now: float) -> None: ...

    def record_error(self, error: ErrorResponse, kind: str, sent_at: float) -> str: ...

    def record_failure(self, since: float) -> None: ...

    def record_timeout(self, since: float) -> None: ...


class Channel:
    """A WebSocket connection. Calls sent before it is open are queued until the handshake completes. Times are in milliseconds."""

    def __init__(self, owner: ChannelOwner, dialer: Dialer, token: AccessToken) -> None:
        self.is_upgrading = self.is_open = False
        """The phases before and after the node's first message. Both keep their value when the channel closes."""
        self.was_used = self.has_responded = False
        """A channel that has only served a search for the leader was not used."""
        self.calls: dict[int, Call] = {}
        self._reads: set[asyncio.Future[Exception]] = set()
        self._owner, self._token, self._token_sent = owner, token, token.value
        self._is_retired = self._is_closed = False
        self._loop = asyncio.get_running_loop()
        self._writer: asyncio.StreamWriter | None = None
        self._unsent: list[Call] = []
        self._last_number = 0
        self._liveness = Liveness(0)
        self.started_at = self._idle_since = self._pinged_at = self._loop.time() * 1000
        self._loop.call_later(UPGRADE_RETRY_MS / 1000, self._check_handshake)
        self._task = self._loop.create_task(self._run(dialer))

    def send(self, call: Call) -> None:
        self._last_number = call.number = self._last_number + 1
        call.abort, call.channel, self.was_used = self._cancel, self, True
        self.calls[call.number] = call
        if self._liveness.due_at == math.inf and not call.request.is_quiet:
            self._start_checks()
        if self.is_open:
            if not self._unsent:
                self._loop.call_soon(self._flush)
            self._unsent.append(call)

    def add_read(self, failure: asyncio.Future[Exception]) -> None:
        """Checks the node's liveness for a read, until `remove_read`. `failure` receives the error if the check fails."""
        self._reads.add(failure)
        self.was_used = True
        if self._liveness.due_at == math.inf:
            self._start_checks()

    def remove_read(self, failure: asyncio.Future[Exception]) -> None:
        self._reads.discard(failure)
        self._on_removal()

    def take_calls(self) -> list[Call]:
        calls, self.calls = list(self.calls.values()), {}
        return calls

    def retire(self) -> None:
        """Accepts no new calls, and closes when the last one completes."""
        self._is_retired = True
        self._owner.on_retired(self)
        self._on_removal()

    def _cancel(self, call: Call) -> None:
        self.calls.pop(call.number, None)
        self._on_removal()

    def _on_removal(self) -> None:
        if not self.calls and not self._reads:
            self._idle_since = self._loop.time() * 1000
            if self._is_retired:
                self._close()

    def _close(self) -> None:
        if not self._is_closed:
            self._is_retired = self._is_closed = True
            self._owner.on_retired(self)
            self._task.cancel()

    def _end(self, error: Exception) -> None:
        if not self._is_closed:
            self._close()
            self._owner.on_end(self, self.take_calls(), error)

    def _fail(self, error: Exception) -> None:
        """Closes a connection that has failed its liveness check, and makes everything that depends on it retry now."""
        self._close()
        while self._reads:
            self._reads.pop().set_result(error)
        for call in self.take_calls():
            call.sender.on_failure(call, error)

    def _check_handshake(self) -> None:
        if not self.is_open:
            self._end(TimeoutError("the handshake timed out"))

    def _check_upgrade(self) -> None:
        if self.is_upgrading and not self._is_closed:
            self._owner.on_upgrade_failure(self.take_calls())
            self._on_removal()

    def _check_idle(self) -> None:
        remaining = IDLE_MS if self.calls or self._reads else self._idle_since + IDLE_MS - self._loop.time() * 1000
        if remaining > 0 and not self._is_closed:
            self._loop.call_later(remaining / 1000, self._check_idle)
        else:
            self._close()

    def _needs_checks(self) -> bool:
        return bool(self._reads) or not all(call.request.is_quiet for call in self.calls.values())

    def _start_checks(self) -> None:
        if self.is_open:
            self._liveness.on_busy(self._loop.time() * 1000)
            self._loop.call_at(self._liveness.due_at / 1000, self._check_liveness)

    def _check_liveness(self) -> None:
        now = self._loop.time() * 1000
        action = self._liveness.check(now, is_busy=not self._is_closed and self._needs_checks())
        if action == PING:
            self._pinged_at = now
            self._write(frame(TEXT, PING_MESSAGE))
        elif action == DEAD:
            self._owner.record_timeout(self._pinged_at)
            self._fail(Unresponsive("the node stopped responding"))
        if self._liveness.due_at != math.inf:
            self._loop.call_at(self._liveness.due_at / 1000, self._check_liveness)

    async def _run(self, dialer: Dialer) -> None:
        try:
            reader, self._writer = await dialer.connect()
            self.is_upgrading = True
            self._loop.call_later(UPGRADE_FALLBACK_MS / 1000, self._check_upgrade)
            key = new_key()
            self._write(request_head("GET", dialer.host.node, "/v1/connect", self._token_sent, upgrade_headers(key)))
            head = await read_head(reader)
            if head.status == 401 and self._token.reload(self._token_sent):
                raise TokenReplaced
            if not is_accepted(head, key):
                raise ConnectionError(f"the upgrade to a WebSocket failed (HTTP {head.status})")
            while not self._is_closed:
                self._receive(await read_message(reader, self._write))
        except Exception as error:
            if isinstance(error, Closed) and error.code == TOKEN_REVOKED and self._token.reload(self._token_sent):
                error = TokenReplaced()
            self._end(ConnectionError("connection closed without a response") if isinstance(error, EOFError) else error)
        finally:
            if self._writer:
                if self.is_open:
                    self._write(frame(CLOSE, NORMAL_CLOSURE))
                self._writer.transport.abort()  # `close` could block on a hung node.

    def _write(self, data: bytes) -> None:
        if self._writer and not self._writer.is_closing():
            self._writer.write(data)

    def _receive(self, text: bytearray) -> None:
        try:
            message = json.loads(text.decode())
            responses = [(int(response["n"]), int(response["status"]), response.get("body")) for response in message["responses"]]
        except ValueError, LookupError, TypeError, OverflowError, RecursionError:
            raise ProtocolError("malformed message on the WebSocket") from None
        owner, now = self._owner, self._loop.time() * 1000
        if not self.is_open:
            self._open(now)
        if not self._is_retired:
            completed = (self.calls.get(number) for number, _, _ in responses)
            has_release = any(call is not None and call.request.path == RELEASE_PATH for call in completed)
            owner.on_role(self, message.get("leader") is True, has_release, now)
        last_sent_at, has_succeeded, ping_error = -math.inf, False, None
        for number, status, body in responses:
            call = self.calls.pop(number, None)
            if call is None:
                if number == PING_NUMBER:
                    last_sent_at = max(last_sent_at, self._pinged_at)
                    ping_error = PingFailed(str(ErrorResponse(status, body))) if status == 503 else None
                continue
            request = call.request
            if request.sent_at > last_sent_at:
                last_sent_at = request.sent_at
            if status == 401 and self._token.reload(self._token_sent):
                self.retire()
                call.sender.on_interruption(call)
                continue
            if request.path != LOSS_PATH:  # Its response does not show whether the node can serve locks.
                if is_result(status, body) or owner.record_error(ErrorResponse(status, body), request.kind, request.sent_at) == FINAL:
                    has_succeeded = True
            call.sender.on_response(call, status, body)
        self._liveness.on_message(now, now - last_sent_at)
        if has_succeeded:
            owner.record_success(now)
        if ping_error:
            owner.record_failure(self._pinged_at)
            self._fail(ping_error)
        elif responses:
            self.has_responded = True
            self._on_removal()

    def _open(self, now: float) -> None:
        self.is_upgrading, self.is_open, self._idle_since = False, True, now
        self._liveness = Liveness(now - self.started_at)
        self._owner.on_open()
        self._check_idle()
        if self._needs_checks():
            self._start_checks()
        self._unsent = list(self.calls.values())
        self._flush()

    def _flush(self) -> None:
        calls = [call for call in self._unsent if self.calls.get(call.number) is call]
        self._unsent = []
        if calls:
            self._write(b"".join([self._encode(calls[start : start + BATCH_MAX]) for start in range(0, len(calls), BATCH_MAX)]))

    def _encode(self, calls: list[Call]) -> bytes:
        """Returns the frames for these calls. A request that is too large for a message, or not serializable, is sent as a POST instead."""
        batch: list[Any] = []
        for call in calls:
            batch.append({"n": call.number, "call": CALL_NAMES[call.request.path], "body": call.request.body})
        try:
            text = _to_json(batch).encode()
            if len(text) <= BATCH_BYTES_MAX:
                return frame(TEXT, text)
        except TypeError, ValueError, RecursionError:
            pass
        if len(calls) > 1:
            return self._encode(calls[: len(calls) // 2]) + self._encode(calls[len(calls) // 2 :])
        self._cancel(calls[0])
        self._owner.post(calls[0])
        return b""
