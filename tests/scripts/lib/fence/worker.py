"""Deposits under a lock, with plain SQL. The arguments are the server's kind, directory and port, and the database."""

from __future__ import annotations

import random
import signal
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from leasehold_client import LeaseholdError, Locks

from .databases import Database, Server


def deposit(db: Database, token: int) -> None:
    """Half of the deposits read and write in one transaction, and the others in two."""
    is_single = random.random() < 0.5
    with db.transaction() if is_single else nullcontext():
        with nullcontext() if is_single else db.transaction():
            db.fence("account", token)
            balance = db.sql("SELECT balance FROM accounts")
        time.sleep(0.01)
        with nullcontext() if is_single else db.transaction():
            if not is_single:
                db.fence("account", token)
            db.sql("UPDATE accounts SET balance = ?", balance + 1)
    print(balance + 1, flush=True)


def main(kind: str, directory: str, port: str, database: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    db, locks = Database(Server(kind, Path(directory), int(port)), database), Locks()
    while True:
        try:
            with locks.lock("account") as lock:
                deposit(db, lock.token)
        except (LeaseholdError, db.error) as error:
            print("error:", error, file=sys.stderr)


if __name__ == "__main__":
    main(*sys.argv[1:])
