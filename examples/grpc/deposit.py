"""Deposits money like examples/bank/worker_fenced.py, but locks with client.py."""

import signal
import sqlite3
import sys
import time

import bank
import grpc
from client import lock

signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # an exit releases the lock
db = bank.connect()
while True:
    try:
        with lock("account") as (token, is_valid):
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [token])
                [(balance,)] = db.execute("SELECT balance FROM account")
            time.sleep(0.02)  # stands for a call to a payment provider
            if not is_valid():
                continue
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [token])
                db.execute("UPDATE account SET balance = ?", [balance + 10])
                db.execute("INSERT INTO deposits VALUES (10)")
            print(f"balance {balance} -> {balance + 10}")
    except sqlite3.IntegrityError as error:
        print(error)
    except grpc.RpcError as error:
        if isinstance(error.__context__, SystemExit):  # Unlock failed during the exit
            sys.exit(0)
        if error.code().name in ("INVALID_ARGUMENT", "UNAUTHENTICATED", "PERMISSION_DENIED", "UNIMPLEMENTED"):
            raise
        print(error)
        time.sleep(0.1)
