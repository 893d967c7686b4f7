"""What grows, and how the cost of each feature may grow with it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from .site import Site

FLAT, LINEAR = 1, 10


class Dimension(NamedTuple):
    """Each of its features is measured through every interface that has it."""

    name: str
    usual_size: int
    grow: Callable[[Site], Awaitable[None]]
    # The expected growth of features through the command line and the APIs, and through the clients.
    apis: dict[str, int]
    clients: dict[str, int] = {}


def flat(*features: str) -> dict[str, int]:
    return dict.fromkeys(features, FLAT)


def linear(*features: str) -> dict[str, int]:
    return dict.fromkeys(features, LINEAR)


LOCKING = flat("lock, unlock", "renew", "try a held lock")
WAKING = flat("wake a subscriber after other locks")
READS = flat("get", "get a free lock", "history", "history of a free lock", "list one lock", "list contended locks")
MONITORING = flat("top", "tracked", "metrics", "cluster status", "access locks")
EVERYDAY = LOCKING | READS | MONITORING
CROWD = flat("try the crowded lock") | linear("get the crowded lock")
# The metrics include the age of each namespace's oldest holder.
ALL_LOCKS = linear("list all locks", "access locks of all", "metrics")
# These rank the locks by their longest wait, and read every waiter to do so. An index would slow down each queued acquire.
RANKINGS = linear("list contended locks", "top")
IN_CLIENT = flat("lock, unlock", "try a held lock", "get")

# Fifteen times a usual size must be within the limits of a node.
DIMENSIONS: Sequence[Dimension] = [
    Dimension("locks", 10_000, Site.add_locks, EVERYDAY | ALL_LOCKS | flat("backup"), linear("list all locks")),
    Dimension("namespaces", 300, Site.add_namespaces, EVERYDAY),
    Dimension("events", 10_000, Site.add_events, EVERYDAY),
    Dimension("holders", 100, Site.add_holders, EVERYDAY | CROWD | flat("share the crowded lock", "renew during a list"), CROWD),
    Dimension("waiters", 1_000, Site.add_waiters, EVERYDAY | RANKINGS | CROWD | flat("queue for the crowded lock"), CROWD),
    Dimension("contended-locks", 1_000, Site.add_contended_locks, EVERYDAY | RANKINGS),
    Dimension("sessions", 1_000, Site.add_sessions, EVERYDAY | flat("list ten sessions")),
    Dimension("tracked-locks", 60, Site.add_tracked_locks, EVERYDAY | linear("tracked", "metrics")),
    Dimension("rate-limits", 16, Site.add_rate_limits, LOCKING | MONITORING),
    Dimension("delayed-acquires", 500, Site.add_delayed_acquires, LOCKING | MONITORING),
    Dimension("watches", 100, Site.add_watches, LOCKING | WAKING | MONITORING),
    Dimension("redis-subscribers", 100, Site.add_subscribers, LOCKING | WAKING),
    Dimension("redis-blpops", 100, Site.add_blocked_pops, LOCKING | WAKING),
    Dimension("processes", 200, Site.add_nothing, flat("lock beside other processes")),
    Dimension("request-bytes", 15_000, Site.add_nothing, linear("reject an unknown field")),
    Dimension("request-locks", 4, Site.add_nothing, linear("lock all in one request"), linear("lock all in one request")),
    Dimension("client-calls", 30, Site.add_nothing, {}, linear("lock all concurrently")),
    Dimension("client-locks", 100, Site.add_client_locks, {}, IN_CLIENT),
    Dimension("client-waiters", 100, Site.add_client_waiters, {}, IN_CLIENT | flat("hand over")),
    Dimension("client-watches", 15, Site.add_client_watches, {}, IN_CLIENT),
]
