"""The steps that the rules share."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from ..databases import FILES, Database, Server

TIMEOUT = 90
# MySQL updates its view of waiting transactions only if it has not been read for 0.1 s.
POLL_INTERVAL = 0.2
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
FUTURE = "'2100-01-01'"
ADMITTED, STALE, OLD_SNAPSHOT = "admitted", "stale", "old snapshot"


def install(server: Server, name: str) -> tuple[Database, Database]:
    """Installs the fence twice, which must do no harm, and returns two connections."""
    server.install(name)
    server.install(name)
    return Database(server, name), Database(server, name)


def install_trigger(server: Server, name: str) -> None:
    """Makes a plain DELETE safe where the owner cannot."""
    if server.dialect == "mysql":
        server.run_checked(name, (FILES / "mysql.sql").read_text(), server.admin)


def begin(db: Database, level: str) -> None:
    if db.server.dialect == "postgresql":
        db.sql(f"BEGIN ISOLATION LEVEL {level}")
        return
    if db.server.dialect == "mysql":
        db.sql(f"SET TRANSACTION ISOLATION LEVEL {level}")
    db.sql("BEGIN")


def call(db: Database, name: str, token: int | None) -> str:
    """Calls the fence in the open transaction, and rolls that back unless the token is admitted."""
    try:
        db.fence(name, token)
    except db.error as error:
        db.sql("ROLLBACK")
        if "stale fencing token" in str(error):
            assert db.server.kind == "sqlite" or getattr(error, "sqlstate", None) == "LH001", error
            return STALE
        if db.server.kind == "sqlite":
            assert "database is locked" in str(error), error
        else:
            assert getattr(error, "sqlstate", None) == "40001" and "call leasehold_fence before any read" in str(error), error
        return OLD_SNAPSHOT
    return ADMITTED


def admits(db: Database, name: str, token: int | None) -> bool:
    db.sql("BEGIN")
    outcome = call(db, name, token)
    assert outcome != OLD_SNAPSHOT, "the call was the first statement"
    if outcome == ADMITTED:
        db.sql("COMMIT")
    return outcome == ADMITTED


def assert_fences(db: Database, token: int, deletion: str = "") -> None:
    """The lock `account` admits this token and no lower one, also after its row was deleted, by default with the cleanup."""
    assert admits(db, "account", token) and not admits(db, "account", token - 1)
    db.sql(deletion or db.server.cleanup_sql(FUTURE))
    assert db.sql("SELECT count(*) FROM leasehold_fences") == 0
    assert not admits(db, "account", token - 1) and admits(db, "account", token)


def assert_fails(db: Database, message: str, statement: str, *parameters: object) -> Exception:
    try:
        db.sql(statement, *parameters)
    except db.error as error:
        assert message in str(error), error
        return error
    raise AssertionError(f"it succeeded: {statement}")


def assert_needs_transaction(db: Database, statement: str, *parameters: object) -> None:
    error = assert_fails(db, "needs a transaction", statement, *parameters)
    assert getattr(error, "sqlstate", None) == "25000", error


def assert_truncate_forgets_nothing(db: Database, token: int) -> None:
    """SQLite has no TRUNCATE, and optimizes a DELETE without a condition instead."""
    assert admits(db, "account", token)
    for table in tables(db.server):
        if db.server.dialect == "mysql":
            assert_fails(db, "1701", f"TRUNCATE {table}")
        else:
            db.sql("DELETE FROM leasehold_fences" if db.server.kind == "sqlite" else f"TRUNCATE {table}")
            assert db.sql("SELECT count(*) FROM leasehold_fences") == 0
        assert not admits(db, "account", token - 1), table
    assert admits(db, "account", token)


def tables(server: Server) -> list[str]:
    """The tables that store tokens."""
    return ["leasehold_fences", "leasehold_fence_floor"] + ["leasehold_fence_buckets"] * (server.dialect == "mysql")


def start_blocked(server: Server, work: Callable[[], object]) -> Future[object]:
    """Returns once the work waits for a row. SQLite cannot report that, but has only one writer at a time."""
    result = ThreadPoolExecutor(1).submit(work)
    if server.kind != "sqlite":
        if server.dialect == "postgresql":
            database, waiting = "postgres", "pg_locks WHERE NOT granted"
        else:
            database, waiting = "mysql", "information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'"
        observer, deadline = Database(server, database, server.admin), time.monotonic() + TIMEOUT
        while True:
            time.sleep(POLL_INTERVAL)
            assert not result.done() and time.monotonic() < deadline, f"it did not wait: {result}"
            if observer.sql(f"SELECT count(*) FROM {waiting}"):
                break
    return result
