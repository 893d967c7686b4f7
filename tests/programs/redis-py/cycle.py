"""Acquires and releases unused locks through Sentinel until standard input ends. Each cycle prints "ok" or its error."""

import os
import sys
import threading
import uuid

from redis import Redis, RedisError
from redis.sentinel import Sentinel

WORKERS = 4
PAUSE_S = 0.03


def cycle(client: Redis) -> str:
    lock = client.lock(uuid.uuid4().hex, timeout=30)
    try:
        if not lock.acquire(blocking=False):
            return "denied"
        lock.release()
    except RedisError as error:
        return f"{type(error).__name__}: {error}"
    return "ok"


def main() -> None:
    addresses = [address.split(":") for address in os.environ["LEASEHOLD_REDIS"].split(",")]
    sentinel = Sentinel([(host, int(port)) for host, port in addresses], socket_timeout=1)
    client = sentinel.master_for(os.environ["LEASEHOLD_REDIS_MASTER"], socket_timeout=8)
    stopping = threading.Event()

    def work() -> None:
        while not stopping.wait(PAUSE_S):
            sys.stdout.write(cycle(client) + "\n")

    for _ in range(WORKERS):
        threading.Thread(target=work).start()
    sys.stdin.read()
    stopping.set()


if __name__ == "__main__":
    main()
