"""worker_fenced.py with redis-py's lock."""

import os
import signal
import sqlite3
import sys
import time

import redis

import bank

signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # an exit releases the lock
db, client = bank.connect(), redis.Redis.from_url(os.environ["LEASEHOLD_REDIS_URL"])
while True:
    try:
        with client.lock("account", timeout=30) as lock:
            token = client.execute_command("LEASEHOLD.TOKEN", "account", lock.local.token)  # the fence rejects nil
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [token])
                [(balance,)] = db.execute("SELECT balance FROM account")
            time.sleep(0.02)  # stands for a call to a payment provider
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [token])
                db.execute("UPDATE account SET balance = ?", [balance + 10])
                db.execute("INSERT INTO deposits VALUES (10)")
            print(f"balance {balance} -> {balance + 10}")
    except (redis.RedisError, sqlite3.IntegrityError) as error:
        print(error)
