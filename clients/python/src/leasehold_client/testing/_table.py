"""The fake's lock table. It follows crates/state-machine/RULES.md. Times are in milliseconds."""

import itertools
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from .._hold.engine import Engine
from .._info import Json

QUEUED, GRANTED, RESERVED, DELAYED = "queued", "granted", "reserved", "delayed"
EVENTS_MAX = 100_000
# A grant of more permits has no slots (M108).
SLOTS_MAX = 256


@dataclass(eq=False)
class Claim:
    """One lock of a request. It stays in the table after the grant has ended, for a reservation or a lock delay."""

    name: str
    mode: str
    permits: int | None
    limit: int | None
    body: Json
    group: list[Claim] = field(repr=False)
    """All claims of the request, which are granted together."""
    state: str = QUEUED
    token: int = 0
    slots: list[int] = field(default_factory=list)
    granted_at: float = 0.0
    ends_at: float = 0.0

    @property
    def actor(self) -> object:
        return self.body.get("actor")

    @property
    def priority(self) -> int:
        return int(self.body.get("priority", 0))

    def to_json(self) -> Json:
        slot = self.slots[0] if len(self.slots) == 1 else None
        mode = {"mode": self.mode, "permits": self.permits, "limit": self.limit, "slot": slot, "slots": self.slots}
        return {"name": self.name, "owner": self.body["owner"], "token": str(self.token) if self.token else None, **mode}


class LockTable:
    def __init__(self, engine: Engine, on_change: Callable[[], None]) -> None:
        self.locks: dict[str, list[Claim]] = {}
        """The claims on each lock, in arrival order."""
        self.events: deque[Json] = deque(maxlen=EVENTS_MAX)
        self.revision = 0
        """The number of events so far."""
        self._engine, self._on_change = engine, on_change
        self._tokens = itertools.count(1)

    def claims(self, name: str, *states: str) -> list[Claim]:
        return [claim for claim in self.locks.get(name, ()) if claim.state in states]

    def find_blocked(self, group: Sequence[Claim]) -> Claim | None:
        return next((claim for claim in group if _is_blocked(claim, self.locks.get(claim.name, ()))), None)

    def find_deadlock(self, group: Sequence[Claim]) -> list[Claim]:
        """Returns the waits that could never end if `group` were queued, assuming that every actor that is not waiting releases."""
        stuck = [claim for name in self.locks for claim in self.claims(name, QUEUED, GRANTED)] + list(group)
        while group[0] in stuck:
            blocking = {claim.actor for claim in stuck if claim.state == GRANTED and claim.actor}
            if group[0].actor and any(claim.state == QUEUED and claim.priority < group[0].priority for claim in stuck):
                blocking.add(group[0].actor)  # The waiters that it overtakes wait for it (M149).
            if group[0].actor not in blocking:
                break
            blocked = [claim for claim in stuck if claim.state == QUEUED and _is_blocked(claim, stuck)]
            waiting = {claim.actor for claim in blocked if claim.actor}
            remaining = [claim for claim in stuck if claim.actor in waiting or any(other in blocked for other in claim.group)]
            if remaining == stuck:
                return list({claim.actor: claim for claim in reversed(blocked) if claim.actor in blocking}.values())
            stuck = remaining
        return []

    def add(self, group: Sequence[Claim]) -> None:
        is_blocked = self.find_blocked(group)
        for claim in group:
            self.locks.setdefault(claim.name, []).append(claim)
            if is_blocked:
                self._record("queued", claim)
            else:
                self._grant(claim)

    def release(self, claim: Claim) -> None:
        if claim in self.claims(claim.name, QUEUED):
            self._record("wait_ended", claim, reason="cancelled")
            self.remove(claim)
        elif claim in self.claims(claim.name, GRANTED):
            self._record("released", claim, reason="released")
            self._remove_at(claim, claim.granted_at + claim.body.get("min_hold_ms", 0), RESERVED)

    def expire(self, claim: Claim) -> None:
        self._record("expired", claim, reason="expired")
        reserved_until = claim.granted_at + claim.body.get("min_hold_ms", 0)
        delayed_until = self._engine.now() + claim.body.get("lock_delay_ms", 0)
        self._remove_at(claim, *max((reserved_until, RESERVED), (delayed_until, DELAYED)))

    def force_release(self, claim: Claim, note: str) -> None:
        self._record("force_released", claim, reason="forced", note=note)
        self._remove_at(claim, self._engine.now() + claim.body.get("lock_delay_ms", 0), DELAYED)

    def remove(self, claim: Claim) -> None:
        """Removes the claim if it is still in the table, and grants the requests that it blocked."""
        claims = self.locks.get(claim.name, [])
        if claim not in claims:
            return
        claims.remove(claim)
        if not claims:
            del self.locks[claim.name]
        for waiter in sorted(self.claims(claim.name, QUEUED), key=lambda waiter: -waiter.priority):
            if _is_blocked(waiter, claims):
                break
            if not self.find_blocked(waiter.group):
                for member in waiter.group:
                    self._grant(member)

    def describe(self, name: str) -> Json:
        """Returns the response of /v1/lock, with the additional fields of a denied try-lock."""
        now = self._engine.now()
        holders = [
            {"metadata": "", **claim.body, **claim.to_json(), "held_ms": now - claim.granted_at, "left_ms": claim.body["ttl_ms"]}
            for claim in self.claims(name, GRANTED)
        ]
        reservations = [{**claim.to_json(), "left_ms": max(claim.ends_at - now, 1)} for claim in self.claims(name, RESERVED)]
        return {
            "name": name,
            "holders": holders,
            "holder_count": len(holders),
            "waiter_count": len(self.claims(name, QUEUED)),
            "waiters": len(self.claims(name, QUEUED)),
            "reservations": reservations,
            "min_hold_left_ms": min((reservation["left_ms"] for reservation in reservations), default=0),
            "delay_left_ms": max((max(claim.ends_at - now, 1) for claim in self.claims(name, DELAYED)), default=0),
            "revision": self.revision,
        }

    def _grant(self, claim: Claim) -> None:
        if claim.permits and claim.permits <= SLOTS_MAX:
            used = {slot for other in self.locks[claim.name] for slot in other.slots}
            claim.slots = list(itertools.islice((slot for slot in itertools.count() if slot not in used), claim.permits))
        claim.state, claim.token, claim.granted_at = GRANTED, next(self._tokens), self._engine.now()
        self._record("granted", claim)

    def _remove_at(self, claim: Claim, at: float, state_until_then: str) -> None:
        if at <= self._engine.now():
            self.remove(claim)
        else:
            claim.state, claim.ends_at = state_until_then, at
            self._engine.loop.call_at(at / 1000, self.remove, claim)

    def _record(self, event_type: str, claim: Claim, **fields: str) -> None:
        self.revision += 1
        self.events.append({"type": event_type, "revision": str(self.revision), **claim.to_json(), **fields})
        self._on_change()


def _is_blocked(claim: Claim, claims: Sequence[Claim]) -> bool:
    """Returns whether `claim` conflicts with the grants among `claims`, or with the requests ahead of it (M8, M148)."""
    is_earlier, permits = True, claim.permits or 0
    for other in claims:
        is_ahead = other.priority > claim.priority or (is_earlier and other.priority == claim.priority)
        if other is claim:
            is_earlier = False
        elif other.name == claim.name and (is_ahead or other.state != QUEUED):
            permits += other.permits or 0
            if other.state == DELAYED or claim.mode == "exclusive" or other.mode != claim.mode or permits > (claim.limit or 0):
                return True
    return False
