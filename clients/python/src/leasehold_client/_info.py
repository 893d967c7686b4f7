"""The results of reads and watches, and their conversion from JSON. Times are in seconds."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

Json = Mapping[str, Any]


@dataclass(frozen=True)
class Holder:
    """A current grant of a lock."""

    owner: str
    token: int
    mode: str
    """`exclusive`, `shared` or `permits`."""
    permits: int | None
    limit: int | None
    slot: int | None
    value: str
    """The published value. If another client stored bytes that are not UTF-8, `value.encode(errors="surrogateescape")` returns them."""
    metadata: str
    held: float
    """The time since the grant."""
    left: float
    """The time until the lease expires unless it is renewed."""
    min_hold: float
    slots: tuple[int, ...] = ()
    """The slot of each permit, for a grant of up to 256."""


@dataclass(frozen=True)
class Reservation:
    """A grant that ended before its minimum hold had passed. It keeps the lock, or its permits, unavailable for `left` seconds."""

    owner: str
    token: int
    mode: str
    permits: int | None
    limit: int | None
    slot: int | None
    left: float
    slots: tuple[int, ...] = ()


@dataclass(frozen=True)
class LockInfo:
    """The state of a lock when it was read."""

    name: str
    holders: tuple[Holder, ...]
    """At most the first 1,000 of `holder_count` holders."""
    holder_count: int
    waiter_count: int
    reservations: tuple[Reservation, ...]
    delay_left: float
    """The remaining lock delay."""
    revision: int

    @property
    def is_held(self) -> bool:
        return self.holder_count > 0

    @property
    def is_free(self) -> bool:
        """Whether an exclusive try-lock would have succeeded: there is no holder, waiter, reservation or lock delay."""
        return not (self.holder_count or self.waiter_count or self.reservations or self.delay_left)

    @property
    def leader(self) -> Holder | None:
        """The exclusive holder, if there is one."""
        return next((holder for holder in self.holders if holder.mode == "exclusive"), None)


@dataclass(frozen=True)
class LockEvent:
    """A change of a lock. Fields that do not apply to its type are empty."""

    type: str
    """`queued`, `granted`, `released`, `expired`, `force_released`, `lost`, `converted`, `wait_ended` or `value_set`.

    `gap` means that events were missed because no node has them any more: read the locks again.
    """
    revision: str
    name: str = ""
    owner: str = ""
    token: int | None = None
    mode: str = ""
    reason: str = ""
    note: str = ""
    value: str = ""


def parse_lock(lock: Json) -> LockInfo:
    return LockInfo(
        name=lock["name"],
        holders=tuple(map(_parse_holder, lock["holders"])),
        holder_count=lock["holder_count"],
        waiter_count=lock["waiter_count"],
        reservations=tuple(Reservation(**_grant_fields(reservation)) for reservation in lock.get("reservations", ())),
        delay_left=lock["delay_left_ms"] / 1000,
        revision=lock["revision"],
    )


def parse_event(event: Json) -> LockEvent:
    texts = {field: event.get(field) or "" for field in ("name", "owner", "mode", "reason", "note")}
    token = int(event["token"]) if event.get("token") else None
    return LockEvent(event["type"], event["revision"], token=token, value=_parse_value(event), **texts)


def parse_slots(grant: Json) -> tuple[int, ...]:
    """A node of 0.7.0 sends only `slot`."""
    slots = grant.get("slots") or [grant.get("slot")]
    return tuple(slot for slot in slots if isinstance(slot, int)) if isinstance(slots, list) else ()


def _parse_holder(holder: Json) -> Holder:
    return Holder(
        **_grant_fields(holder),
        value=_parse_value(holder),
        metadata=holder["metadata"],
        held=holder["held_ms"] / 1000,
        min_hold=holder.get("min_hold_ms", 0) / 1000,
    )


def _grant_fields(grant: Json) -> Json:
    optional = {field: grant.get(field) for field in ("permits", "limit", "slot")} | {"slots": parse_slots(grant)}
    return {"owner": grant["owner"], "token": int(grant["token"]), "mode": grant["mode"], "left": grant["left_ms"] / 1000, **optional}


def _parse_value(source: Json) -> str:
    return source.get("value") or bytes.fromhex(source.get("value_hex", "")).decode(errors="surrogateescape")
