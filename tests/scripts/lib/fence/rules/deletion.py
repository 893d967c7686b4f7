"""A deleted row readmits no stale token, and the cleanup harms no traffic."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from itertools import count, permutations, product

from ..databases import Database, Server
from .steps import ADMITTED, FUTURE, LEVELS, OLD_SNAPSHOT, STALE, TIMEOUT, admits, assert_fences, begin, call
from .steps import assert_fails, assert_truncate_forgets_nothing, install, install_trigger, start_blocked, tables

WORKERS = 3
TRANSACTIONS = 200


def plain_delete_readmits_no_stale_token(server: Server, name: str) -> None:
    first, second = install(server, name)
    install_trigger(server, name)
    for token, level in zip(count(200, 10), LEVELS):
        assert admits(first, "old", token)

        def try_stale_token(level: str = level, token: int = token) -> str:
            begin(second, level)
            return call(second, "old", token - 1)

        with first.transaction():
            first.sql("DELETE FROM leasehold_fences")
            result = start_blocked(server, try_stale_token)
        assert result.result(TIMEOUT) in (STALE, OLD_SNAPSHOT), level
        assert [admits(second, "old", other) for other in [token - 1, token]] == [False, True]


def plain_delete_fails_without_the_trigger(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    db, _ = install(server, name)
    # First the lock has no row, and then the cleanup has deleted it.
    for token in [100, 101]:
        assert admits(db, "account", token)
        assert_fails(db, "use_leasehold_fence_cleanup", "DELETE FROM leasehold_fences")
        assert_fences(db, token)
        db.sql(server.cleanup_sql(FUTURE))


def truncate_forgets_no_token(server: Server, name: str) -> None:
    db, _ = install(server, name)
    assert_truncate_forgets_nothing(db, 200)
    if server.dialect != "postgresql":
        return
    for token, order in enumerate(permutations(tables(server)), 300):
        assert admits(db, "account", token)
        db.sql(f"TRUNCATE {', '.join(order)} RESTART IDENTITY CASCADE")
        assert not admits(db, "account", token - 1) and admits(db, "account", token)


def truncate_beside_other_transactions_forgets_no_token(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    first, second = install(server, name)
    truncations = ["TRUNCATE leasehold_fences", "TRUNCATE leasehold_fences, leasehold_fence_floor"]
    for token, (level, truncate) in zip(count(100, 10), product(LEVELS, truncations)):
        # The TRUNCATE waits for a call, so a snapshot lacks that call's token.
        def run_truncate(level: str = level, truncate: str = truncate) -> None:
            begin(second, level)
            if level == "READ COMMITTED":
                second.sql(truncate)
            else:
                assert_fails(second, "cannot truncate", truncate)
            second.sql("COMMIT")

        with first.transaction():
            first.fence("account", token)
            result = start_blocked(server, run_truncate)
        result.result(TIMEOUT)
        assert not admits(first, "account", token - 1), level

        # A call waits for the TRUNCATE, so a snapshot lacks the floor.
        def try_stale_token(level: str = level, token: int = token) -> str:
            begin(second, level)
            return call(second, "account", token)

        assert admits(first, "account", token + 1)
        with first.transaction():
            first.sql(truncate)
            result = start_blocked(server, try_stale_token)
        assert result.result(TIMEOUT) in (STALE, OLD_SNAPSHOT), level


def documented_reset_admits_low_tokens(server: Server, name: str) -> None:
    """Tests need that if their fake starts at the token 1 again."""
    db, _ = install(server, name)
    assert_fences(db, 200)
    db.sql(server.cleanup_sql(FUTURE))
    for table in tables(server)[1:]:
        db.sql(f"DELETE FROM {table}")
    assert_fences(db, 100)


def cleanup_deletes_exactly_the_old_rows(server: Server, name: str) -> None:
    db, _ = install(server, name)
    # More than one of MySQL's batches, in rows that no call has written, as after the restore of a dump.
    rows = ", ".join(f"('old {number}', {100 + number}, '2000-01-01')" for number in range(250))
    db.sql(f"INSERT INTO leasehold_fences VALUES {rows}, ('used again', 10, '2000-01-01')")
    assert admits(db, "used again", 10) and admits(db, "new", 1000)
    db.sql(server.cleanup_sql("'2001-01-01'"))
    assert db.sql("SELECT count(*) FROM leasehold_fences") == 2
    assert not any(admits(db, f"old {number}", 99 + number) for number in range(250))
    assert admits(db, "used again", 10) and admits(db, "old 0", 999)


def cleanup_waits_for_no_open_transaction(server: Server, name: str) -> None:
    """A statement that waited would outlast the idle limit of the open transaction, or MySQL's limit on waits."""
    if server.kind == "sqlite":
        return
    cleaner, holder = install(server, name)
    for token, level in zip(count(100, 10), LEVELS * 2):
        if token == 130:
            install_trigger(server, name)
        assert all(admits(cleaner, lock, token) for lock in ["a", "busy", "z"])
        begin(holder, level)
        assert [call(holder, lock, token + 1) for lock in ["busy", f"new {token}"]] == [ADMITTED, ADMITTED]
        cleaner.sql(server.cleanup_sql(FUTURE))
        assert cleaner.sql("SELECT count(*) FROM leasehold_fences") == 1, level
        assert admits(cleaner, "z", token + 2) and admits(cleaner, f"newer {token}", token + 2)
        holder.sql("COMMIT")


def new_locks_do_not_wait_for_an_open_cleanup(server: Server, name: str) -> None:
    """Only on PostgreSQL can the cleanup be part of a long transaction."""
    if server.dialect != "postgresql":
        return
    cleaner, holder = install(server, name)
    assert_fences(cleaner, 100)
    holder.sql("SET lock_timeout = '30s'")
    with cleaner.transaction():
        cleaner.sql(server.cleanup_sql(FUTURE))
        for level in LEVELS:
            begin(holder, level)
            assert call(holder, level, 101) == ADMITTED
            holder.sql("COMMIT")


def traffic_beside_a_cleanup_never_fails(server: Server, name: str) -> None:
    """Each transaction has an old lock and a new one. All use one token, so that no floor can make it stale."""
    cleaner, _ = install(server, name)

    def work(worker: int) -> None:
        db, names = Database(server, name), random.Random(worker)
        for number in range(TRANSACTIONS):
            with db.transaction():
                db.fence(f"account {worker} {names.randrange(10)}", 100)
                db.fence(f"order {worker} {number}", 100)

    with ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, worker) for worker in range(WORKERS)]
        while not all(worker.done() for worker in workers):
            cleaner.sql(server.cleanup_sql(FUTURE))
        for worker in workers:
            worker.result()
    assert cleaner.sql("SELECT count(*) FROM leasehold_fences") < WORKERS * TRANSACTIONS, "the cleanup starved"


RULES = [
    plain_delete_readmits_no_stale_token,
    plain_delete_fails_without_the_trigger,
    truncate_forgets_no_token,
    truncate_beside_other_transactions_forgets_no_token,
    documented_reset_admits_low_tokens,
    cleanup_deletes_exactly_the_old_rows,
    cleanup_waits_for_no_open_transaction,
    new_locks_do_not_wait_for_an_open_cleanup,
    traffic_beside_a_cleanup_never_fails,
]
