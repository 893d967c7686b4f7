"""Two locks in either order, with redis-py."""

import os
import random
import time

import redis
from ledger import IS_CORRECT, Ledger, exit_on_sigterm, repeat

ledger, client = Ledger(), redis.Redis.from_url(os.environ["LEASEHOLD_REDIS_URL"])


def work() -> None:
    source, target = sorted(["checking", "savings"], reverse=not IS_CORRECT and random.random() < 0.5)
    with client.lock(source, timeout=30, sleep=0.02):
        time.sleep(0.02)
        with client.lock(target, timeout=30, sleep=0.02) as lock:
            token = client.execute_command("LEASEHOLD.TOKEN", target, lock.local.token)
            ledger.deposit(target, int(token or 0), 0.02)
    time.sleep(0.03)


exit_on_sigterm()
repeat(work, redis.RedisError)
