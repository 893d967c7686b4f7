"""The fake's transport: serves the calls of docs/reference/http.md from a lock table, on the engine thread."""

import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass

from .._common.async_wait import wait_until_set
from .._common.latch import Latch
from .._connection.addresses import parse_nodes
from .._connection.call import LOSS_PATH, RELEASE_PATH, Call
from .._connection.endpoint import Endpoint
from .._connection.http_pool import Response
from .._connection.token import AccessToken
from .._connection.transport import Transport
from .._hold.engine import Engine
from .._hold.hold import Hold
from .._info import Json
from ..errors import LeaseholdError
from ._table import DELAYED, GRANTED, QUEUED, RESERVED, Claim, LockTable

# Appears in messages only. It is never resolved.
ADDRESS = "fake.invalid"
# The widest limits that a cluster can have.
BYTES_MAX = {"owner": 256, "metadata": 1_024, "value": 4_096}
MILLISECONDS_MAX = {"ttl_ms": 30 * 86_400_000, "min_hold_ms": 30 * 86_400_000, "lock_delay_ms": 3_600_000}
NAME_BYTES_MAX, LOCKS_MAX = 512, 64
_CONTROL_CHARACTER = re.compile("[\x00-\x1f\x7f-\x9f]")


@dataclass
class _Request:
    hold: Hold
    claims: list[Claim]
    renewed_at: float


class MemoryTransport(Transport):
    is_in_memory = True

    def __init__(self, engine: Engine) -> None:
        super().__init__(parse_nodes([ADDRESS], None), AccessToken("", str), engine.track_socket)
        self.engine = engine
        self._table = LockTable(engine, self._on_change)
        self._requests: dict[str, _Request] = {}
        self._waiting: dict[str, Call] = {}
        """The long polls of queued requests, by hold id."""
        self._changed = Latch()

    def make_busy(self, name: str, owner: str, value: str) -> None:
        claims = _parse_claims({"id": "", "locks": [name], "owner": owner, "value": value, "ttl_ms": 30_000})
        if self._table.find_blocked(claims):
            raise LeaseholdError(f"cannot make {name} busy: it is not free; release it, or call lose or make_free first")
        self._table.add(claims)

    def make_free(self, name: str) -> None:
        for claim in self._table.claims(name, GRANTED, RESERVED, DELAYED):
            if claim.state != GRANTED:
                self._table.remove(claim)
            elif claim.body["id"] not in self._requests:
                self._table.release(claim)

    def lose(self, name: str, note: str) -> None:
        holders = self._table.claims(name, GRANTED)
        reservations = self._table.claims(name, RESERVED)
        if not holders and not reservations:
            raise LeaseholdError(f"cannot lose {name}: it is not held; call lose while the code under test holds the lock")
        for claim in holders:
            self._table.force_release(claim, note)
            if request := self._release(claim.body["id"]):
                request.hold.on_loss({"reason": "forced", "note": note})
        for claim in reservations:
            self._table.remove(claim)

    def send(self, call: Call) -> None:
        call.destination = self.pool.addresses[0]
        if call.request.path == LOSS_PATH:
            return  # `lose` notifies the holder directly, even before its loss poll is open.
        body: Json = call.request.body
        if request := self._requests.get(body["id"]):
            request.renewed_at = self.engine.now()
        if call.request.path == RELEASE_PATH:
            self._release(body["id"])
            self._respond(call, Response(200, {"released": True}))
        elif body["id"] not in self._requests and (rejection := self._admit(call)):
            self._respond(call, rejection)
        elif call.request.wait and not self._requests[body["id"]].claims[0].token:
            self._waiting[body["id"]] = call
            self.engine.loop.call_later(call.request.wait / 1000, self._respond_with_state, call)
        else:
            self._respond_with_state(call)

    async def read(self, endpoint: Endpoint, path: str, body: Json, checks_liveness: bool) -> Response:
        if "name" in body and (problem := _check_name(body["name"])):
            return Response(400, {"reason": "INVALID_FIELD", "message": problem})
        if path == "/v1/lock":
            return Response(200, self._table.describe(body["name"]))
        if path == "/v1/locks":
            return Response(200, {"locks": [self._table.describe(name) for name in sorted(self._table.locks) if _is_selected(name, body)]})
        table = self._table
        after = int(body.get("after", table.revision))
        if "after" in body and after == table.revision:
            await wait_until_set(self._changed, body["wait_ms"] / 1000)
        if table.revision - after > len(table.events):
            return Response(410, {"reason": "REVISION_GONE"})
        events = list(itertools.islice(reversed(table.events), table.revision - after))
        return Response(
            200, {"events": [event for event in reversed(events) if _is_selected(event["name"], body)], "revision": table.revision}
        )

    def _admit(self, call: Call) -> Response | None:
        """Grants or queues a new request, or returns the response that rejects it."""
        body: Json = call.request.body
        claims = _parse_claims(body)
        if problem := _check_request(body, claims):
            return Response(400, {"reason": "INVALID_FIELD", "message": problem})
        for claim in claims:
            for other in self._table.claims(claim.name, QUEUED, GRANTED, RESERVED) if claim.limit else ():
                if other.limit not in (None, claim.limit):
                    return Response(409, {"reason": "LIMIT_CONFLICT", "message": f"the semaphore is in use with the limit {other.limit}"})
        if blocked := self._table.find_blocked(claims):
            if "wait_ms" not in body:
                return Response(200, {"state": "refused", "reason": "held", **self._table.describe(blocked.name)})
            if waits := self._table.find_deadlock(claims):
                cycle = [{"owner": wait.body["owner"], "actor": wait.actor, "waits_for": wait.name} for wait in waits]
                return Response(200, {"state": "refused", "reason": "deadlock", "cycle": cycle})
        assert isinstance(call.sender, Hold)
        self._requests[body["id"]] = _Request(call.sender, claims, self.engine.now())
        self._table.add(claims)
        self._expire_when_due(body["id"], body["ttl_ms"])
        return None

    def _expire_when_due(self, hold_id: str, ttl: float) -> None:
        if request := self._requests.get(hold_id):
            left = request.renewed_at + ttl - self.engine.now() if request.claims[0].token else ttl
            if left > 0:
                self.engine.loop.call_later(left / 1000, self._expire_when_due, hold_id, ttl)
            else:
                for claim in self._requests.pop(hold_id).claims:
                    self._table.expire(claim)

    def _release(self, hold_id: str) -> _Request | None:
        self._waiting.pop(hold_id, None)
        request = self._requests.pop(hold_id, None)
        for claim in request.claims if request else ():
            self._table.release(claim)
        return request

    def _on_change(self) -> None:
        changed, self._changed = self._changed, Latch()
        changed.set()
        for hold_id in [hold_id for hold_id in self._waiting if self._requests[hold_id].claims[-1].token]:
            self._respond_with_state(self._waiting.pop(hold_id))

    def _respond_with_state(self, call: Call) -> None:
        body: Json = call.request.body
        if request := self._requests.get(body["id"]):
            state, locks = "held" if request.claims[0].token else "waiting", [claim.to_json() for claim in request.claims]
            self._respond(
                call, Response(200, {"state": state, "locks": locks, "ttl_ms": body["ttl_ms"], "min_hold_ms": body.get("min_hold_ms")})
            )

    def _respond(self, call: Call, response: Response) -> None:
        """The sender ignores the response if the call has already ended."""
        self.engine.loop.call_soon(call.sender.on_response, call, response.status, response.body)


def _is_selected(name: str, body: Json) -> bool:
    return bool(name == body["name"]) if "name" in body else name.startswith(body["prefix"])


def _parse_claims(body: Json) -> list[Claim]:
    group: list[Claim] = []
    for entry in body["locks"]:
        lock: Json = {"name": entry} if isinstance(entry, str) else entry
        mode = "permits" if "permits" in lock else lock.get("mode", "exclusive")
        group.append(Claim(lock["name"], mode, lock.get("permits"), lock.get("limit"), body, group))
    return group


def _check_name(name: str) -> str:
    is_valid = name and _is_text(name, NAME_BYTES_MAX) and not _CONTROL_CHARACTER.search(name)
    return "" if is_valid else f"name: expected 1 to {NAME_BYTES_MAX} bytes without control characters"


def _check_request(body: Json, claims: Sequence[Claim]) -> str:
    """Returns why a node would reject the request, or an empty string."""
    for field, size in BYTES_MAX.items():
        if not _is_text(body.get(field, ""), size):
            return f"{field}: expected a string of at most {size} bytes"
    if _CONTROL_CHARACTER.search(body["owner"]):
        return "owner: expected no control characters"
    for field, duration in MILLISECONDS_MAX.items():
        if not 0 <= body.get(field, 0) <= duration:
            return f"{field}: expected 0 to {duration}"
    if len(claims) > min(LOCKS_MAX, len({claim.name for claim in claims})):
        return f"locks: expected at most {LOCKS_MAX} locks with different names"
    for claim in claims:
        if problem := _check_name(claim.name):
            return problem
        if claim.mode == "permits" and not (type(claim.permits) is int and type(claim.limit) is int and 0 < claim.permits <= claim.limit):
            return "permits: expected an integer from 1 to the limit"
    return ""


def _is_text(value: object, bytes_max: int) -> bool:
    return isinstance(value, str) and len(value.encode(errors="replace")) <= bytes_max
