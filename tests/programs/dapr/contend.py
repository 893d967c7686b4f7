"""Applications beside different nodes contend for few locks until standard input ends; a JSON line for every hold.

Half of them use DaprClient, the others the one of dapr.aio. One whose node does not answer goes on beside the next node.
"""

import asyncio
import os
import random
import sys
import uuid
from pathlib import Path

# The SDK itself sets none: one that waits for ever for a node that was killed would show nothing.
os.environ.setdefault("DAPR_API_TIMEOUT_SECONDS", "8")
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "contend"))

import sidecars
import grpc
from dapr.aio.clients import DaprClient as AsyncDaprClient
from dapr.clients import DaprClient
from dapr.clients.grpc._response import UnlockResponseStatus as Status

import native
from workers import log_error, now, report, run, stopping, unrenewed_hold

LOCKS = os.environ["LEASEHOLD_LOCKS"].split(",")
WORKERS = int(os.environ["LEASEHOLD_WORKERS"])
EXPIRY_S = 5
PAUSE_S = 0.1
HEALTH_S = 2
FAILURES = (grpc.RpcError, asyncio.TimeoutError, TimeoutError)

# The SDK prints, to standard output, what it waits for while a node has no leader: only holds are to be there.
sys.stdout = sys.stderr


def hold_of(worker, node, resource, owner, started, entered):
    holder = native.holder(sidecars.native_name(resource))
    return unrenewed_hold(worker, node, resource, owner, holder, started=started, entered=entered, ttl_s=EXPIRY_S)


def look_at(worker, status):
    """An unlock may report a missing lock if it is a retry, or if the lock has expired."""
    if status not in (Status.success, Status.lock_does_not_exist):
        # After its expiry it may be another's.
        log_error(worker, RuntimeError(f"unlock: {status}"))


def work(number):
    worker, node, client, owed = f"dapr-{number}", number % len(sidecars.NODES), None, None
    while not stopping.is_set():
        try:
            client = client or sidecars.connect(DaprClient, node, HEALTH_S)
            if owed:
                look_at(worker, client.unlock(sidecars.STORE, *owed).status)
                owed = None
            resource, owner = random.choice(LOCKS), f"{worker} {uuid.uuid4().hex[:8]}"
            started = now()
            if client.try_lock(sidecars.STORE, resource, owner, EXPIRY_S).success:
                owed = (resource, owner)
                report(hold_of(worker, node, resource, owner, started, now()))
                continue
        except FAILURES as error:
            log_error(worker, error)
            client, node = None, (node + 1) % len(sidecars.NODES)
        stopping.wait(random.uniform(0, 2 * PAUSE_S))


async def work_async(number):
    worker, node, client, owed = f"dapr-aio-{number}", number % len(sidecars.NODES), None, None
    while not stopping.is_set():
        try:
            client = client or sidecars.connect(AsyncDaprClient, node, HEALTH_S)
            if owed:
                look_at(worker, (await client.unlock(sidecars.STORE, *owed)).status)
                owed = None
            resource, owner = random.choice(LOCKS), f"{worker} {uuid.uuid4().hex[:8]}"
            started = now()
            if (await client.try_lock(sidecars.STORE, resource, owner, EXPIRY_S)).success:
                owed, entered = (resource, owner), now()
                report(await asyncio.to_thread(hold_of, worker, node, resource, owner, started, entered))
                continue
        except FAILURES as error:
            log_error(worker, error)
            client, node = None, (node + 1) % len(sidecars.NODES)
        await asyncio.sleep(random.uniform(0, 2 * PAUSE_S))
    if client:
        await client.close()


run(WORKERS, work, work_async)
