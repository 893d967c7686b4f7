"""Releases the locks that an exit has left, once the interpreter has stopped every other thread.

Daemon threads run during all exit handlers, so no handler can release a lock that they may work under. After the last handler, CPython
marks itself as finalizing. From then on, any other thread that tries to run Python code is stopped. CPython next collects garbage once,
while all modules are still intact. The callback of that collection is the only hook between the two steps.

The engine thread has been stopped by then, too, at an arbitrary point. The releases therefore use a new event loop and new connections,
start no thread, and do not log: a stopped thread may own any mutex. If the hook never runs, the locks expire.
"""

import asyncio
import gc
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from .._common.timeouts import with_timeout
from .._connection.call import RELEASE_PATH
from .._connection.failure import TIMED_OUT, ProtocolError
from .._connection.http_pool import HttpPool
from .._selection.constants import RELEASE_WAIT_MS
from .cluster import Cluster


class LeftHold(Protocol):
    """A hold that the cluster may still have when the interpreter finalizes."""

    @property
    def cluster(self) -> Cluster: ...

    def release_body(self) -> Mapping[str, object]: ...


def run_when_finalizing(function: Callable[[], None]) -> None:
    """Runs `function` on the exiting thread, once no other thread can run. Must be called from an exit handler."""

    def on_collection(phase: str, _info: object) -> None:
        if phase == "stop" and sys.is_finalizing():
            gc.callbacks.remove(on_collection)
            function()

    gc.callbacks.append(on_collection)
    gc.enable()  # Otherwise CPython skips the collection.


async def release_all(holds: Sequence[LeftHold]) -> set[LeftHold]:
    """Returns the holds whose release a node has confirmed within `RELEASE_WAIT_MS`."""
    released: set[LeftHold] = set()
    pools: dict[Cluster, list[HttpPool]] = {
        cluster: [endpoint.new_http_pool() for endpoint in tuple(cluster.transport.pool.addresses) if endpoint.is_resolved]
        for cluster in {hold.cluster for hold in holds}
    }

    async def release(hold: LeftHold) -> None:
        addresses = pools[hold.cluster]
        for pool in addresses:
            with suppress(OSError, ProtocolError):
                # A hung address must leave time for the next one.
                if await with_timeout(_post_release(pool, hold.release_body()), RELEASE_WAIT_MS / min(len(addresses), 3), TIMED_OUT):
                    return released.add(hold)

    tasks = [asyncio.ensure_future(release(hold)) for hold in holds]
    if tasks:
        await asyncio.wait(tasks, timeout=RELEASE_WAIT_MS / 1000)
    for pool in (pool for addresses in pools.values() for pool in addresses):
        pool.retire_connections()
    # A task that is destroyed while pending would log. A cancelled one needs a few iterations to close its socket.
    while pending := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in pending:
            task.cancel()
        await asyncio.wait(pending)
    await asyncio.sleep(0)
    return released


async def _post_release(pool: HttpPool, body: Mapping[str, object]) -> bool:
    status, result, _ = await pool.post(RELEASE_PATH, json.dumps(body).encode(), is_long_poll=False)
    return status == 200 and isinstance(result, dict) and "released" in result
