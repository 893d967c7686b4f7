"""Deposits under a lock. The arguments are the kind of database, its directory, and `fenced` or `unfenced`."""

from __future__ import annotations

import random
import signal
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from leasehold_client import LeaseholdError, Locks

from .databases import Database


def deposit(db: Database, token: int, is_fenced: bool) -> None:
    """Half of the deposits read and write in one transaction, and the others in two."""
    is_single = random.random() < 0.5
    with db.transaction() if is_single else nullcontext():
        with nullcontext() if is_single else db.transaction():
            if is_fenced:
                db.fence("account", token)
            balance = db.sql("SELECT balance FROM account")
        time.sleep(0.01)
        with nullcontext() if is_single else db.transaction():
            if is_fenced and not is_single:
                db.fence("account", token)
            db.sql("UPDATE account SET balance = ?, deposits = deposits + 1", balance + 1)


def main(kind: str, directory: str, form: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    db, locks = Database(kind, Path(directory)), Locks()
    while True:
        try:
            with locks.lock("account") as lock:
                deposit(db, lock.token, form == "fenced")
        except (LeaseholdError, db.error) as error:
            print(error)


if __name__ == "__main__":
    main(*sys.argv[1:])
