"""Error messages for the end of a hold."""

from __future__ import annotations

import os
import ssl
from typing import Mapping, Sequence

from ._cluster import Cluster
from ._core import FAILED, LOST, REFUSED, Core
from .errors import LeaseholdError, LockLost, NotAcquired, Refused, Unavailable

LOSSES = {
    "expired": "the lease was not renewed in time",
    "forced": "force-released",
    "cancelled": "the request was cancelled",
    "lease_closed": "the session was closed",
    "forked": "this process was forked from the one that holds it",
    "released": "already released",
    "unknown": "the cluster has no record of it",
}
# Of many shared holders, only this many are named.
OWNERS_MAX = 3


def trouble_of(core: Core, cluster: Cluster, first: int) -> str:
    """The most telling failure since a node last responded, with the node's address."""
    node, problem = core.trouble
    return f"{cluster.nodes[(first + node) % len(cluster.nodes)]}: {problem}" if problem else ""


def describe(error: Exception) -> str:
    """What is wrong with a node, and the way out where there is one."""
    if isinstance(error, ConnectionRefusedError):
        return "connection refused: is the node running? (set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`)"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"{error.verify_message} (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)"
    if isinstance(error, ssl.SSLError):
        return f"{error.reason or error} (if this node does not use TLS, use an http:// address)"
    if isinstance(error, ConnectionError):
        return f"{os.strerror(error.errno) if error.errno else error} (the default HTTP port is 7402)"
    return str(error) or type(error).__name__


def owners_of(lock: Mapping[str, object]) -> str:
    """The holders in a response. Empty if there are none."""
    owners = [str(holder.get("owner")) for holder in _objects(lock.get("holders"))]
    return ", ".join(owners[:OWNERS_MAX]) + (" and others" if len(owners) > OWNERS_MAX else "")


def error_of(core: Core, state: str, locks: Sequence[str], cluster: Cluster, first: int) -> LeaseholdError:
    """The error for the end of a hold, which the core may not have heard of yet."""
    reason = core.reason or ("expired" if state == LOST else "released")
    names = ", ".join(locks)
    trouble = trouble_of(core, cluster, first)
    if state == LOST:
        why = LOSSES.get(reason, reason)
        if reason == "expired":
            why += f" ({trouble or 'this process may have been paused, or its machine suspended'})"
        note = core.answer.get("note")
        return lost(locks, reason, why, str(note) if note else None)
    if state == FAILED and reason == "unreachable":
        return Unavailable(f"cannot acquire {names}: no node is available ({trouble or 'request timed out'})")
    if state == FAILED:
        return Refused(f"{names}: {core.answer.get('message') or reason} ({reason})", reason)
    if state == REFUSED:
        return NotAcquired(_refusal(core, names), reason, core.answer)
    if core.tokens:
        return lost(locks, reason)
    return NotAcquired(f"cancelled the wait for {names}", reason)


def lost(locks: Sequence[str], reason: str, why: str = "", note: "str | None" = None) -> LockLost:
    return LockLost(f"lost {', '.join(locks)}: {why or LOSSES[reason]}" + (f' ("{note}")' if note else ""), reason, note)


def _refusal(core: Core, names: str) -> str:
    answer = core.answer
    if core.reason == "deadlock":
        return f"waiting for {names} would deadlock: {', '.join(map(_step, _objects(answer.get('cycle'))))}"
    if core.reason == "timeout":
        ahead = answer.get("ahead")
        return f"timed out waiting for {names}" + (f"; {ahead} ahead in the queue" if ahead else "")
    name = answer.get("name") or names
    owners = owners_of(answer)
    if owners:
        return f"{name} is held by {owners}"
    delay = answer.get("delay_left_ms")
    if isinstance(delay, (int, float)) and delay > 0:
        return f"{name} cannot be acquired for another {delay / 1000:.0f} s (lock delay)"
    return f"{name} is not available: other clients are queued for it"


def _step(step: Mapping[str, object]) -> str:
    """A party of a deadlock. Its actor is the thread or task behind the name of its process."""
    actor = str(step.get("actor") or "").rpartition("/")[2]
    return f"{step.get('owner')}{' in ' + actor if actor else ''} waits for {step.get('waits_for')}"


def _objects(listed: object) -> Sequence[Mapping[str, object]]:
    return [item for item in listed if isinstance(item, dict)] if isinstance(listed, list) else []
