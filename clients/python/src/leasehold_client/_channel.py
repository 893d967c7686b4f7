"""A WebSocket connection to a node, multiplexing the requests of any number of holds."""

from __future__ import annotations

import asyncio
import json
from typing import Any, Dict, List, Optional, Protocol

from ._call import Call
from ._dialer import Dialer
from ._frames import CLOSE, NORMAL_CLOSURE, TEXT, Closed, ProtocolError, frame, is_accepted, new_key, read_message, upgrade_headers
from ._http import read_head, request_head
from ._http_pool import IDLE_S_MAX
from ._state_machine import HOLD_PATH
from ._token import AccessToken

MESSAGE_BYTES_MAX = 64 << 10
# The maximum number of requests per message. This many typical requests fit within MESSAGE_BYTES_MAX.
BATCH_MAX = 256
HANDSHAKE_S_MAX = 10.0
# A handshake is reported as stalled after this long, and again at the same interval.
STALL_S = 1.0
TOKEN_REVOKED = 1008

# Raises on NaN, as `str.encode` does on a lone surrogate. Sending either would make the node close the shared connection.
_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class TokenReplaced(Exception):
    """The upgrade was rejected with 401, and a newer access token is available."""


class ChannelOwner(Protocol):
    def on_message(self, channel: Channel, is_leader: bool) -> None: ...

    def on_success(self) -> None: ...

    def on_stall(self, call: Call) -> None:
        """Reports that `call` is blocked on a slow handshake."""

    def on_end(self, channel: Channel, calls: List[Call], error: Exception) -> None:
        """Reports that the connection broke or never opened. `calls` have no outcome yet."""

    def post(self, call: Call) -> None: ...

    def demote(self, channel: Optional[Channel]) -> None:
        """Records a failure of this address, so that other addresses are tried first."""


class Channel:
    """A WebSocket connection. Calls sent before it is open are queued until the handshake completes."""

    def __init__(self, owner: ChannelOwner, dialer: Dialer, token: AccessToken) -> None:
        self.is_open = False
        """Whether the node's first message has arrived."""
        self.is_retired = False
        """Whether the channel is draining: it accepts no new calls, and closes when the last one completes."""
        self.calls: Dict[int, Call] = {}
        self._owner, self._token, self._token_sent = owner, token, token.value
        self._loop = asyncio.get_running_loop()
        self._writer: Optional[asyncio.StreamWriter] = None
        self._unsent: List[Call] = []
        self._last_number = self._received_count = 0
        self._used_at = self._opened_at = self._loop.time()
        self._timer = self._loop.call_later(STALL_S, self._check_handshake)
        self._task = self._loop.create_task(self._run(dialer))

    def send(self, call: Call) -> None:
        self._last_number = call.number = self._last_number + 1
        call.transport = self
        self.calls[call.number] = call
        if self.is_open:
            if not self._unsent:
                self._loop.call_soon(self._flush)
            self._unsent.append(call)

    def cancel(self, call: Call) -> None:
        self.calls.pop(call.number, None)
        if not self.calls:
            self._on_idle()

    def on_overdue(self, call: Call) -> None:
        if not self.is_open:
            self._owner.demote(None)
            self._owner.on_stall(call)
        elif call.received_at_send == self._received_count:
            # If the handshake used up most of the request's time, the node has had no chance to respond.
            if self._opened_at * 1000 < (call.request.sent_at + call.request.overdue_at) / 2:
                self._owner.demote(self)

    def retire(self) -> None:
        self.is_retired = True
        if not self.calls:
            self._close()

    def _on_idle(self) -> None:
        self._used_at = self._loop.time()
        if self.is_retired:
            self._close()

    def _close(self) -> None:
        self.is_retired = True
        self._timer.cancel()
        self._task.cancel()

    def _end(self, error: Exception) -> None:
        self._close()
        calls, self.calls = list(self.calls.values()), {}
        self._owner.on_end(self, calls, error)

    def _check_handshake(self) -> None:
        if self._loop.time() >= self._opened_at + HANDSHAKE_S_MAX:
            self._end(TimeoutError("request timed out"))
            return
        self._timer = self._loop.call_later(STALL_S, self._check_handshake)
        if self.calls:
            self._owner.on_stall(next(iter(self.calls.values())))

    def _check_idle(self) -> None:
        remaining = IDLE_S_MAX if self.calls else self._used_at + IDLE_S_MAX - self._loop.time()
        if remaining > 0:
            self._timer = self._loop.call_later(remaining, self._check_idle)
        else:
            self._close()

    async def _run(self, dialer: Dialer) -> None:
        try:
            reader, self._writer = await dialer.connect()
            key = new_key()
            self._write(request_head("GET", dialer.node, "/v1/connect", self._token_sent, upgrade_headers(key)))
            head = await read_head(reader)
            if head.status == 401 and self._token.reload(self._token_sent):
                raise TokenReplaced
            if not is_accepted(head, key):
                raise ConnectionError(f"the upgrade to a WebSocket failed (HTTP {head.status})")
            while self.calls or not self.is_retired:
                self._receive(await read_message(reader, self._write))
        except Exception as error:
            if isinstance(error, Closed) and error.code == TOKEN_REVOKED:
                self._token.reload(self._token_sent)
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
        except (ValueError, LookupError, TypeError, OverflowError, RecursionError):
            raise ProtocolError("malformed message") from None
        self._received_count += 1
        if not self.is_open:
            self._open()
        self._owner.on_message(self, message.get("leader") is True)
        has_succeeded = False
        for number, status, body in responses:
            call = self.calls.pop(number, None)
            if call is None:
                continue
            if status == 401 and self._token.reload(self._token_sent):
                self.is_retired = True
                call.sender.on_interruption(call)
            elif call.sender.on_response(call, status, body):
                has_succeeded = True
            else:
                self._owner.demote(self)
        if has_succeeded:
            self._owner.on_success()
        if responses and not self.calls:
            self._on_idle()

    def _open(self) -> None:
        self.is_open = True
        self._used_at = self._opened_at = self._loop.time()
        self._timer.cancel()
        self._check_idle()
        self._unsent = list(self.calls.values())
        self._flush()

    def _flush(self) -> None:
        calls = [call for call in self._unsent if self.calls.get(call.number) is call]
        self._unsent = []
        if calls:
            self._write(b"".join([self._encode(calls[start : start + BATCH_MAX]) for start in range(0, len(calls), BATCH_MAX)]))

    def _encode(self, calls: List[Call]) -> bytes:
        """Returns the frames for these calls. A request that is too large for a message, or not serializable, is sent as a POST instead."""
        batch: List[Any] = []
        for call in calls:
            call.received_at_send = self._received_count
            batch.append({"n": call.number, "call": "hold" if call.request.path == HOLD_PATH else "release", "body": call.request.body})
        try:
            text = _to_json(batch).encode()
            if len(text) <= MESSAGE_BYTES_MAX:
                return frame(TEXT, text)
        except (TypeError, ValueError, RecursionError):
            pass
        if len(calls) > 1:
            return self._encode(calls[: len(calls) // 2]) + self._encode(calls[len(calls) // 2 :])
        self.cancel(calls[0])
        self._owner.post(calls[0])
        return b""
