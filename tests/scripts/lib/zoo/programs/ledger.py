"""What the programs share: accounts in SQLite, and a loop. Run as a program, it checks the accounts.

Each program takes one argument, `broken` or `correct`.
"""

from __future__ import annotations

import signal
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from leasehold_client import LeaseholdError

IS_CORRECT = sys.argv[-1] == "correct"
stopping = threading.Event()
SCHEMA = """
    CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER);
    CREATE TABLE deposits (name TEXT);
"""


class Ledger:
    """Each account has the name of its lock. A call with a token is fenced."""

    def __init__(self) -> None:
        self.db = sqlite3.connect("ledger.db", timeout=60)
        self.db.execute("PRAGMA synchronous = OFF")

    def fence(self, name: str, token: int | None) -> None:
        if token is not None:
            self.db.execute("INSERT INTO leasehold_fence VALUES (?, ?)", [name, token])

    def read(self, name: str) -> int:
        [(balance,)] = self.db.execute("SELECT total(balance) FROM accounts WHERE name = ?", [name])
        return int(balance)

    def write(self, name: str, balance: int, token: int | None = None) -> None:
        with self.db:
            self.fence(name, token)
            self.db.execute("REPLACE INTO accounts VALUES (?, ?)", [name, balance])
            self.db.execute("INSERT INTO deposits VALUES (?)", [name])
        print(name, "=", balance)

    def deposit(self, name: str, token: int | None, seconds: float = 0.05) -> None:
        with self.db:
            self.fence(name, token)
            balance = self.read(name)
        time.sleep(seconds)
        self.write(name, balance + 1, token)


def if_correct(token: int) -> int | None:
    return token if IS_CORRECT else None


def exit_on_sigterm() -> None:
    def stop(*_: object) -> None:
        stopping.set()
        sys.exit(0)

    signal.signal(signal.SIGTERM, stop)


def repeat(work: Callable[[], object], expected: type[Exception] = LeaseholdError) -> NoReturn:
    while True:
        try:
            work()
        except (expected, sqlite3.IntegrityError) as error:
            print(error)
        # An error in a release can replace the SystemExit.
        if stopping.is_set():
            sys.exit(0)


def create() -> int:
    Ledger().db.executescript(SCHEMA + (Path(__file__).resolve().parents[5] / "deploy/fence/sqlite.sql").read_text())
    return 0


def check() -> int:
    query = "SELECT count(*), count(*) - (SELECT total(balance) FROM accounts) FROM deposits"
    [(deposits, lost)] = Ledger().db.execute(query)
    print(f"{lost:.0f} of {deposits} deposits lost")
    # 126 makes the run inconclusive. Otherwise, a program that does nothing could count as correct, or as caught.
    return int(lost != 0) if deposits else 126


if __name__ == "__main__":
    sys.exit(create() if sys.argv[1:] == ["create"] else check())
