"""A Redis library without renewal or fence."""

import os
import time

import redis
from ledger import Ledger, exit_on_sigterm, if_correct, repeat

ledger, client = Ledger(), redis.Redis.from_url(os.environ["LEASEHOLD_REDIS_URL"])


def work() -> None:
    with client.lock("stock", timeout=30) as lock:
        token = client.execute_command("LEASEHOLD.TOKEN", "stock", lock.local.token)
        ledger.deposit("stock", if_correct(int(token or 0)))
    time.sleep(0.05)


exit_on_sigterm()
repeat(work, redis.RedisError)
