"""What a call admits, and what its transaction then reads."""

from __future__ import annotations

from itertools import count, product

from ..databases import Database, Server
from .steps import ADMITTED, FUTURE, LEVELS, OLD_SNAPSHOT, STALE, TIMEOUT, admits, begin, call, install, start_blocked


def install_with_counter(server: Server, name: str) -> tuple[Database, Database]:
    first, second = install(server, name)
    if server.kind == "sqlite":
        # In the default mode, a reader blocks the commit instead of keeping a snapshot.
        first.sql("PRAGMA journal_mode = WAL")
    first.sql("CREATE TABLE users (id INT)")
    first.sql("CREATE TABLE counter (n INT)")
    first.sql("INSERT INTO counter VALUES (0)")
    return first, second


def increment(db: Database, name: str, token: int) -> object:
    with db.transaction():
        db.fence(name, token)
        db.sql("UPDATE counter SET n = n + 1")
        return db.sql("SELECT n FROM counter")


def begin_with_read(db: Database, level: str) -> None:
    begin(db, level)
    db.sql("SELECT count(*) FROM users")


def takes_snapshot_before_waiting(db: Database, level: str) -> bool:
    if db.server.kind == "mariadb":
        return level == "SERIALIZABLE" and bool(db.sql("SELECT @@innodb_snapshot_isolation"))
    return db.server.dialect == "postgresql" and level != "READ COMMITTED"


def keeps_snapshot(db: Database, level: str) -> bool:
    """MySQL's SERIALIZABLE locks what it reads instead, and SQLite has only one level."""
    return db.server.kind == "sqlite" or level == "REPEATABLE READ" or takes_snapshot_before_waiting(db, level)


def only_the_highest_token_of_each_lock_is_admitted(server: Server, name: str) -> None:
    db, _ = install(server, name)
    long_name = "ü" * 512
    calls = [("a", 20), ("a", 20), ("a", 19), ("A", 19), ("a ", 19), ("a", 21), ("a", 20), (long_name, 2), (long_name, 1)]
    assert [admits(db, *call) for call in calls] == [True, True, False, True, True, True, False, True, False]
    assert not any(admits(db, lock, token) for lock in ["a", "new"] for token in [None, 0, -1])


def successor_reads_what_its_predecessor_commits_late(server: Server, name: str) -> None:
    first, second = install_with_counter(server, name)
    for round_number, level in enumerate(LEVELS * 2):
        # In the first three rounds, the lock has no row yet.
        lock, token = f"counter {level}", 100 + 2 * round_number

        def read(lock: str = lock, level: str = level, token: int = token) -> object:
            begin(second, level)
            if (outcome := call(second, lock, token + 1)) != ADMITTED:
                assert outcome == OLD_SNAPSHOT and takes_snapshot_before_waiting(second, level), (outcome, level)
                return read()
            value = second.sql("SELECT n FROM counter")
            second.sql("COMMIT")
            return value

        with first.transaction():
            first.fence(lock, token)
            value = start_blocked(server, read)
            first.sql("UPDATE counter SET n = ?", token)
        assert value.result(TIMEOUT) == token, level


def snapshot_without_the_last_commit_is_rejected(server: Server, name: str) -> None:
    first, second = install_with_counter(server, name)
    tokens = count(100, 10)
    # What the snapshot has of the lock, and what follows the predecessor's commit.
    for level, seen, after in product(LEVELS, ["nothing", "older token", "same token"], ["nothing", "cleanup", "cleanup and commit"]):
        lock, token = f"{level}, {seen}, {after}", next(tokens)
        if seen != "nothing":
            increment(first, lock, token - (seen == "older token"))
        begin_with_read(second, level)
        value = increment(first, lock, token)
        if after != "nothing":
            first.sql(server.cleanup_sql(FUTURE))
        if after == "cleanup and commit":
            value = increment(first, lock, token)
        if keeps_snapshot(first, level):
            assert call(second, lock, token + 1) == OLD_SNAPSHOT, lock
            begin_with_read(second, level)
        assert call(second, lock, token + 1) == ADMITTED and second.sql("SELECT n FROM counter") == value, lock
        second.sql("COMMIT")


def snapshot_does_not_hide_a_deleted_token(server: Server, name: str) -> None:
    first, second = install_with_counter(server, name)
    # The first round makes the first deletion in this database.
    for token, level in enumerate(["REPEATABLE READ", *LEVELS], 100):
        begin_with_read(second, level)
        increment(first, f"order {token}", token)
        first.sql(server.cleanup_sql(FUTURE))
        assert call(second, f"order {token}", token - 1) in (STALE, OLD_SNAPSHOT), level


def commits_under_other_locks_do_not_outdate_a_snapshot(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    first, second = install_with_counter(server, name)
    for token, level in enumerate(LEVELS[:2] * 2, 100):
        begin_with_read(second, level)
        assert admits(first, f"other {level}", token)
        assert [call(second, level, token) for _ in range(2)] == [ADMITTED, ADMITTED], level
        second.sql("COMMIT")


def second_lock_rejects_a_commit_since_the_first_call(server: Server, name: str) -> None:
    """In SQLite, nothing can commit between the calls."""
    if server.kind == "sqlite":
        return
    first, second = install_with_counter(server, name)
    for token, level in zip(count(100, 10), LEVELS):
        begin(second, level)
        assert call(second, "a", token + 1) == ADMITTED
        value = increment(first, "b", token)
        if keeps_snapshot(first, level):
            assert call(second, "b", token + 2) == OLD_SNAPSHOT, level
            begin(second, level)
            assert call(second, "a", token + 1) == ADMITTED
        assert call(second, "b", token + 2) == ADMITTED and second.sql("SELECT n FROM counter") == value, level
        second.sql("COMMIT")
        assert not admits(first, "a", token) and not admits(first, "b", token + 1)


RULES = [
    only_the_highest_token_of_each_lock_is_admitted,
    successor_reads_what_its_predecessor_commits_late,
    snapshot_without_the_last_commit_is_rejected,
    snapshot_does_not_hide_a_deleted_token,
    commits_under_other_locks_do_not_outdate_a_snapshot,
    second_lock_rejects_a_commit_since_the_first_call,
]
