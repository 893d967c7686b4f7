"""Log messages that explain a long wait: who holds the lock, or why no node is reachable."""

from __future__ import annotations

import asyncio
import json
import logging
from contextlib import suppress
from typing import Optional, Sequence

from ._cluster import Cluster
from ._messages import format_owners

log = logging.getLogger("leasehold_client")

# A wait is logged once it has lasted this long.
NOTICE_AFTER_S = 1.0
# The minimum time between two notices about one cluster, so that a thousand waiting tasks do not flood the log.
NOTICE_INTERVAL_S = 10.0
LOOKUP_S_MAX = 10.0


def claim_notice(cluster: Cluster) -> bool:
    """Returns whether the rate limit allows a notice now, and if so, starts the next interval."""
    now = asyncio.get_running_loop().time()
    if now < cluster.next_notice_at:
        return False
    cluster.next_notice_at = now + NOTICE_INTERVAL_S
    return True


async def describe_holders(cluster: Cluster, namespace: object, names: Sequence[str]) -> Optional[str]:
    """Describes the holders of the first of these locks that is held. Returns None if none is held or the lookup fails."""

    async def find_holders() -> Optional[str]:
        endpoint = cluster.current_endpoint()
        if endpoint is None:
            return None
        for name in names:
            body = json.dumps({"namespace": namespace or "", "name": name}).encode()
            _, lock = await endpoint.pool.post("/v1/lock", body, is_long_poll=False)
            owners = format_owners(lock) if isinstance(lock, dict) else ""
            if owners:
                return f"held by {owners}" if len(names) == 1 else f"{name} is held by {owners}"
        return None

    with suppress(Exception):  # Node failures are handled by the hold's own requests.
        return await asyncio.wait_for(find_holders(), LOOKUP_S_MAX)
    return None
