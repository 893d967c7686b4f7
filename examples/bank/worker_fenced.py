"""Deposits money under a lock, and fences each transaction with the lock's token. docs/chaos.md explains how."""

import signal
import sqlite3
import sys
import time

from leasehold_client import LeaseholdError, Locks

import bank

signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # an exit releases the lock
db, locks = bank.connect(), Locks()
while True:
    try:
        with locks.lock("account") as lock:
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [lock.token])
                [(balance,)] = db.execute("SELECT balance FROM account")
            time.sleep(0.02)  # stands for a call to a payment provider
            with db:
                db.execute("INSERT INTO leasehold_fence VALUES ('account', ?)", [lock.token])
                db.execute("UPDATE account SET balance = ?", [balance + 10])
                db.execute("INSERT INTO deposits VALUES (10)")
            print(f"balance {balance} -> {balance + 10}")
    except (LeaseholdError, sqlite3.IntegrityError) as error:
        print(error)
