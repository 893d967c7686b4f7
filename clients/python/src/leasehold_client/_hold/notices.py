"""Log messages that explain a long wait: who holds the lock, or why no node is reachable."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from .._connection.read_request import ReadRequest
from .cluster import Cluster
from .messages import format_owners

# A wait is logged once it has lasted this long.
NOTICE_AFTER_S = 1.0
# The minimum time between two notices about one cluster, so that a thousand waiting tasks do not flood the log.
NOTICE_INTERVAL_S = 10.0


def claim_notice(cluster: Cluster, is_self_wait: bool) -> bool:
    """Returns whether the rate limit allows a notice now, and if so, starts the next interval.

    Waits for a lock of this process have their own limit, so that ordinary waits cannot hide a deadlock.
    """
    now = asyncio.get_running_loop().time()
    if now < cluster.next_notice_at[is_self_wait]:
        return False
    cluster.next_notice_at[is_self_wait] = now + NOTICE_INTERVAL_S
    return True


async def describe_holders(cluster: Cluster, namespace: object, names: Sequence[str]) -> str | None:
    """Describes the first of these locks that is held or reserved. Returns None if there is none, or the lookup fails."""
    with suppress(Exception):  # The hold's own requests report failures.
        for name in names:
            lock = await ReadRequest(cluster.transport, "read", "/v1/lock", {"namespace": namespace or "", "name": name}, dict).send()
            if owners := format_owners(lock):
                return f"held by {owners}" if len(names) == 1 else f"{name} is held by {owners}"
            if lock.get("reservations"):
                return f"{name} is reserved until the minimum hold of its previous holder has passed"
    return None
