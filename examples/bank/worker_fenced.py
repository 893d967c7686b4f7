"""Deposits money under a lock, and fences each write with the lock's token. docs/chaos.md explains how."""

import signal
import sys
import time

from leasehold_client import Locks

import bank

signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # an exit releases the lock
db, locks = bank.connect(), Locks(ttl=2)
while True:
    with locks.lock("account") as lock:
        with db:
            db.execute("UPDATE account SET token = max(token, ?)", [lock.token])
        [(balance,)] = db.execute("SELECT balance FROM account")
        time.sleep(0.02)  # stands for a call to a payment provider
        with db:
            if not db.execute("UPDATE account SET balance = ? WHERE token = ?", [balance + 10, lock.token]).rowcount:
                print("rejected: another worker has the lock now")
                continue
            db.execute("INSERT INTO deposits VALUES (10)")
        print(f"balance {balance} -> {balance + 10}")
