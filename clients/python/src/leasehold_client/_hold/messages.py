"""Builds the exceptions and messages that explain why a hold ended."""

import math
from collections.abc import Mapping, Sequence

from .._connection.failure import TIMED_OUT
from ..errors import LeaseholdError, LockLost, NotAcquired, Refused, Unavailable
from .state_machine import FAILED, LOST, MAX_HOLD, REFUSED, StateMachine

LOSS_MESSAGES = {
    "expired": "the lease was not renewed in time",
    MAX_HOLD: "its maximum hold has passed",
    "forced": "force-released",
    "cancelled": "the request was cancelled",
    "lease_closed": "the session was closed",
    "forked": "this process was forked from the one that holds it",
    "released": "already released",
    "unknown": "the cluster has no record of it",
}
# The maximum number of holders listed in a message.
OWNERS_MAX = 3
REENTRANT_HINT = "to nest the same lock in the same mode, pass reentrant=True to both calls"
OWN_PROCESS_HINT = "if its holder waits for this call, neither can continue: acquire the lock once, and pass it on"
# It is conditional, because a node rejects an unknown field with the same reason as an invalid one.
PRIORITY_HINT = 'if "priority" is not a known field, upgrade the nodes: version 0.7.0 has no priorities'


def format_owners(lock: Mapping[str, object]) -> str:
    """Formats the owners of the holders in a response. Returns an empty string if there are none."""
    owners = [str(holder.get("owner")) for holder in json_objects(lock.get("holders"))]
    return ", ".join(owners[:OWNERS_MAX]) + (" and others" if len(owners) > OWNERS_MAX else "")


def hold_error(machine: StateMachine, state: str, locks: Sequence[str], has_priority: bool) -> LeaseholdError:
    """Returns the exception for a hold that ended in `state`, which the state machine may not have reached yet."""
    reason = machine.reason or (machine.expiry_reason if state == LOST else "released")
    names = ", ".join(locks)
    failure = machine.failure
    if state == LOST:
        cause = LOSS_MESSAGES.get(reason, reason)
        if reason == "expired":
            cause += f" ({failure or 'this process may have been paused, or its machine suspended'})"
        note = machine.response.get("note")
        return lock_lost(locks, reason, cause, str(note) if note else None)
    if state == FAILED and reason == "unreachable":
        return Unavailable(f"cannot acquire {names}: no node is available ({failure or TIMED_OUT})")
    if state == FAILED:
        hint = f"; {PRIORITY_HINT}" if has_priority and reason == "INVALID_FIELD" else ""
        return Refused(f"{names}: {machine.response.get('message') or reason}{hint} ({reason})", reason)
    if state == REFUSED:
        return NotAcquired(_describe_denial(machine, names), reason, machine.response)
    if machine.tokens:
        return lock_lost(locks, reason)
    return NotAcquired(f"cancelled the wait for {names}", reason)


def lock_lost(locks: Sequence[str], reason: str, cause: str = "", note: str | None = None) -> LockLost:
    return LockLost(f"lost {', '.join(locks)}: {cause or LOSS_MESSAGES[reason]}" + (f' ("{note}")' if note else ""), reason, note)


def kept_lock_error(locks: Sequence[str]) -> LeaseholdError:
    return LeaseholdError(
        f"cannot acquire {', '.join(locks)}: the program is exiting, and an interrupted block keeps the lock until the process ends. "
        "If the program goes on instead, call `release` on the lock of that block first"
    )


def _describe_denial(machine: StateMachine, names: str) -> str:
    response = machine.response
    if machine.reason == "deadlock":
        cycle = json_objects(response.get("cycle"))
        hint = f" ({REENTRANT_HINT})" if len(cycle) == 1 else ""
        return f"waiting for {names} would deadlock: {', '.join(map(_describe_cycle_step, cycle))}{hint}"
    if machine.reason == "timeout":
        ahead = response.get("ahead")
        return f"timed out waiting for {names}" + (f"; {ahead} ahead in the queue" if ahead else "")
    name = response.get("name") or names
    owners = format_owners(response)
    reserved = response.get("min_hold_left_ms")
    if isinstance(reserved, (int, float)) and reserved > 0:
        held = f"held by {owners}, and " if owners else ""
        return f"{name} is {held}reserved for another {math.ceil(reserved / 1000)} s (minimum hold)"
    if owners:
        return f"{name} is held by {owners}"
    delay = response.get("delay_left_ms")
    if isinstance(delay, (int, float)) and delay > 0:
        return f"{name} cannot be acquired for another {delay / 1000:.0f} s (lock delay)"
    return f"{name} is not available" + (": other clients are queued for it" if response.get("waiters") else "")


def _describe_cycle_step(step: Mapping[str, object]) -> str:
    """Formats one step of a deadlock cycle. The `actor` field is the client id, a slash, and the name of the thread or task."""
    actor = str(step.get("actor") or "").rpartition("/")[2]
    return f"{step.get('owner')}{' in ' + actor if actor else ''} waits for {step.get('waits_for')}"


def json_objects(value: object) -> Sequence[Mapping[str, object]]:
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []
