"""Workers on different nodes contend for few locks until standard input ends; a JSON line for every hold.

Half of them are threads, the others tasks of asyncio. What they tell is what the package lets them believe.
"""

import asyncio
import http.client
import json
import os
import random
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "clients" / "python" / "src"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "contend"))

from leasehold_client import AsyncLocks, LeaseholdError, Locks  # noqa: E402
from workers import log_error, now, report, run, stopping  # noqa: E402

NODES = os.environ["LEASEHOLD_HTTP"].split(",")
LOCKS = os.environ["LEASEHOLD_LOCKS"].split(",")
WORKERS = int(os.environ.get("LEASEHOLD_WORKERS", "16"))
TTL_S = 5
PAUSE_S = 0.004
# A node is asked who holds the lock in this part of the holds.
SHOWN = 0.7
# One hold in so many lasts until it was renewed.
LONG_ONE_IN, LONG_S = 200, 1.5


def shown(node, name):
    """What a node says to others of the holder of a lock. None when it says nothing."""
    if random.random() > SHOWN:
        return None
    connection = http.client.HTTPConnection(NODES[node], timeout=2)
    try:
        connection.request("POST", "/v1/lock", json.dumps({"name": name, "namespace": os.environ.get("LEASEHOLD_NAMESPACE", "default")}))
        holder = json.load(connection.getresponse())["holders"][0]
        return {part: holder.get(part) for part in ("owner", "token", "metadata")}
    except (OSError, ValueError, LookupError, http.client.HTTPException):
        return None
    finally:
        connection.close()


class Hold:
    """What a worker sees of one hold."""

    def __init__(self, worker, node, lock, name):
        self.line = {"worker": worker, "node": node, "lock": name, "owner": worker, "token": str(lock.token), "entered": now()}
        self.lock = lock
        self.line.update(until=self.line["entered"], left=self.line["entered"])

    def look(self):
        """Whether it is still held. Until the end of the last look that said so, nobody else may be in."""
        left = self.lock.left
        if left > 0:
            self.line["left"] = now()
            self.line["until"] = self.line["left"] + int(left * 1e9)
        return left > 0


def duration():
    return LONG_S if random.randrange(LONG_ONE_IN) == 0 else random.uniform(0, PAUSE_S)


def clients(kind, worker, number):
    """Yields a client for each hold. Clients move to the leader, so the first lists only one node, and every node serves some holds."""
    yield kind(NODES[number % len(NODES)], owner=worker, ttl=TTL_S)
    locks = kind(NODES, owner=worker, ttl=TTL_S)
    while not stopping.is_set():
        yield locks


def node_of(locks):
    cluster = locks.cluster()[1]
    return NODES.index(cluster.nodes[cluster.first].authority)


def work(number):
    worker = f"python-{number}"
    for locks in clients(Locks, worker, number):
        name = random.choice(LOCKS)
        try:
            with locks.lock(name, metadata="http python", timeout=2) as lock:
                node = node_of(locks)
                hold = Hold(worker, node, lock, name)
                hold.line.update(holder=shown(node, name), seen=now())
                end = now() + duration() * 1e9
                while hold.look() and now() < end:
                    time.sleep(0.002)
                report(hold.line)
        except LeaseholdError as error:
            log_error(worker, error)
        time.sleep(random.uniform(0, PAUSE_S))


async def work_async(number):
    worker = f"python-asyncio-{number}"
    for locks in clients(AsyncLocks, worker, number):
        name = random.choice(LOCKS)
        try:
            async with locks.lock(name, metadata="http python", timeout=2) as lock:
                node = node_of(locks)
                hold = Hold(worker, node, lock, name)
                hold.line.update(holder=await asyncio.to_thread(shown, node, name), seen=now())
                end = now() + duration() * 1e9
                while hold.look() and now() < end:
                    await asyncio.sleep(0.002)
                report(hold.line)
        except LeaseholdError as error:
            log_error(worker, error)
        await asyncio.sleep(random.uniform(0, PAUSE_S))


run(WORKERS, work, work_async)
