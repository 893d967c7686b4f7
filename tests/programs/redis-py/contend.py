"""Workers on different nodes contend for few locks until standard input ends; a JSON line for every hold.

Half of them use redis.lock, the others redis.asyncio.lock. A worker whose node does not answer goes on through the next one, or its
client finds one by itself, through Sentinel.
"""

import asyncio
import os
import random
import sys
from pathlib import Path

import redis
import redis.asyncio
import redis.asyncio.sentinel
import redis.sentinel
from redis.exceptions import LockError, RedisError

import native

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "contend"))

from workers import log_error, now, report, run, stopping, unrenewed_hold  # noqa: E402

NODES = native.addresses()
LOCKS = os.environ["LEASEHOLD_LOCKS"].split(",")
WORKERS = int(os.environ["LEASEHOLD_WORKERS"])
TTL_S = 5
PAUSE_S = 0.1
# An answer that takes longer is an error, and the worker goes on through another node.
ANSWER_S_MAX = 8
SENTINEL_S_MAX = 1


def hold_of(worker, node, lock, name, started, entered):
    owner = lock.local.token.decode()
    return unrenewed_hold(worker, node, name, owner, native.holder(name), started=started, entered=entered, ttl_s=TTL_S)


def connected(number, library, sentinel):
    """A client for each node, or one that finds a node by itself."""
    options = {"socket_timeout": ANSWER_S_MAX, "protocol": 2 + number % 2}
    if native.MASTER:
        return [sentinel(NODES, socket_timeout=SENTINEL_S_MAX).master_for(native.MASTER, **options)]
    return [library.Redis(host=host, port=port, **options) for host, port in NODES]


def work(number):
    clients = connected(number, redis, redis.sentinel.Sentinel)
    worker, node = f"redis-py-{number}", number % len(clients)
    while not stopping.is_set():
        name = random.choice(LOCKS)
        lock = clients[node].lock(name, timeout=TTL_S)
        try:
            started = now()
            if lock.acquire(blocking=False):
                report(hold_of(worker, node, lock, name, started, now()))
                lock.release()
        except LockError as error:
            log_error(worker, error)
        except RedisError as error:
            log_error(worker, error)
            node = (node + 1) % len(clients)
        stopping.wait(random.uniform(0, 2 * PAUSE_S))


async def work_async(number):
    clients = connected(number, redis.asyncio, redis.asyncio.sentinel.Sentinel)
    worker, node = f"redis-py-asyncio-{number}", number % len(clients)
    while not stopping.is_set():
        name = random.choice(LOCKS)
        lock = clients[node].lock(name, timeout=TTL_S, thread_local=False)
        try:
            started = now()
            if await lock.acquire(blocking=False):
                entered = now()
                report(await asyncio.to_thread(hold_of, worker, node, lock, name, started, entered))
                await lock.release()
        except LockError as error:
            log_error(worker, error)
        except (TimeoutError, RedisError) as error:
            log_error(worker, error)
            node = (node + 1) % len(clients)
        await asyncio.sleep(random.uniform(0, 2 * PAUSE_S))
    for client in clients:
        await client.aclose()


run(WORKERS, work, work_async)
