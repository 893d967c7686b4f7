"""The guarantees of docs/protect-your-data.md, checked with interleaved transactions. Tokens rise from rule to rule."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from .databases import Database

TIMEOUT = 90
# MySQL updates its view of waiting transactions only if it has not been read for 0.1 s.
POLL_INTERVAL = 0.2


def admits(db: Database, name: str, token: int | None) -> bool:
    try:
        with db.transaction():
            db.fence(name, token)
    except db.error as error:
        assert "stale fencing token" in str(error), error
        return False
    return True


def is_postgresql(db: Database) -> bool:
    return db.kind in ("postgresql", "pgbouncer")


def start_blocked(db: Database, work: Callable[[], object]) -> Future[object]:
    """Returns once the work waits for a row. SQLite cannot report that, but has only one writer at a time."""
    result = ThreadPoolExecutor(1).submit(work)
    if db.kind != "sqlite":
        observer, deadline = Database(db.kind.replace("pgbouncer", "postgresql"), db.directory), time.monotonic() + TIMEOUT
        waiting = "pg_locks WHERE NOT granted" if is_postgresql(db) else "information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'"
        while True:
            time.sleep(POLL_INTERVAL)
            assert not result.done() and time.monotonic() < deadline, f"it did not wait: {result}"
            if observer.sql(f"SELECT count(*) FROM {waiting}"):
                break
    return result


def begin(db: Database, level: str) -> None:
    if is_postgresql(db):
        db.sql(f"BEGIN ISOLATION LEVEL {level}")
        return
    if db.kind != "sqlite":
        db.sql(f"SET TRANSACTION ISOLATION LEVEL {level}")
    db.sql("BEGIN")


def only_the_highest_token_of_each_lock_is_admitted(db: Database, _: Database) -> None:
    long_name = "ü" * 512
    calls = [("a", 20), ("a", 20), ("a", 19), ("A", 19), ("a ", 19), ("a", 21), ("a", 20), (long_name, 2), (long_name, 1)]
    assert [admits(db, *call) for call in calls] == [True, True, False, True, True, True, False, True, False]
    assert not any(admits(db, name, token) for name in ["a", "new"] for token in [None, 0, -1])


def successor_reads_what_its_predecessor_commits_late(first: Database, second: Database) -> None:
    first.sql("CREATE TABLE counter (n INT)")
    first.sql("INSERT INTO counter VALUES (0)")
    for round_number, level in enumerate(["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] * 2):
        # In the first three rounds, the lock has no row yet.
        name, token = f"counter {level}", 100 + 2 * round_number

        def read(name: str = name, level: str = level, token: int = token) -> object:
            begin(second, level)
            try:
                second.fence(name, token + 1)
            except second.error as error:
                assert level != "READ COMMITTED" and "could not serialize" in str(error), error
                second.sql("ROLLBACK")
                return read()
            value = second.sql("SELECT n FROM counter")
            second.sql("COMMIT")
            return value

        with first.transaction():
            first.fence(name, token)
            value = start_blocked(second, read)
            first.sql("UPDATE counter SET n = ?", token)
        assert value.result(TIMEOUT) == token, level


def deleted_row_readmits_no_stale_token(first: Database, second: Database) -> None:
    for token, level in [(200, "READ COMMITTED"), (210, "REPEATABLE READ")]:
        assert admits(first, "old", token)

        def try_stale_token(level: str = level, token: int = token) -> object:
            begin(second, level)
            try:
                second.fence("old", token - 1)
            except second.error as error:
                return str(error)
            finally:
                second.sql("ROLLBACK")
            return "admitted"

        with first.transaction():
            first.sql("DELETE FROM leasehold_fences")
            result = start_blocked(second, try_stale_token)
        assert any(text in str(result.result(TIMEOUT)) for text in ["stale fencing token", "could not serialize"]), result.result()
        assert [admits(second, "old", other) for other in [token - 1, token]] == [False, True]


def frozen_holder_is_disconnected(first: Database, second: Database) -> None:
    if first.kind in ("sqlite", "mysql"):
        print(f"  {first.kind} cannot do that")
        return
    frozen = Database(first.kind, first.directory)
    frozen.sql("BEGIN")
    frozen.fence("frozen", 300)
    assert start_blocked(second, lambda: admits(second, "frozen", 301)).result(TIMEOUT)
    try:
        frozen.sql("COMMIT")
    except frozen.error:
        assert not is_postgresql(second) or second.sql("SHOW idle_in_transaction_session_timeout") == "0"
    else:
        raise AssertionError("the frozen holder could commit")


def call_without_a_transaction_fails(db: Database, _: Database) -> None:
    if db.kind not in ("mysql", "mariadb"):
        print(f"  {db.kind} cannot detect that")
        return
    try:
        db.fence("alone", 400)
    except db.error as error:
        assert "needs a transaction" in str(error), error
    else:
        raise AssertionError("the call succeeded")


RULES = [
    only_the_highest_token_of_each_lock_is_admitted,
    successor_reads_what_its_predecessor_commits_late,
    deleted_row_readmits_no_stale_token,
    frozen_holder_is_disconnected,
    call_without_a_transaction_fails,
]
