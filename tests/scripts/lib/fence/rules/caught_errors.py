"""A program that catches an error of the fence cannot commit until it has rolled back. SQLite cannot enforce that."""

from __future__ import annotations

from contextlib import suppress
from itertools import product

from ..databases import Database, Server
from .calls import begin_with_read, increment, install_with_counter
from .steps import TIMEOUT, admits, assert_fails, assert_needs_transaction, start_blocked

WRITE = "INSERT INTO users VALUES (1)"


def assert_cannot_commit(db: Database) -> None:
    """Continues as a program does that only logs its errors. The connection must work again afterwards."""
    assert_fails(db, "transaction", WRITE)
    assert_fails(db, "transaction", db.fence_sql, "unused", 1000)
    db.sql("COMMIT")
    assert db.sql("SELECT count(*) FROM users") == 0
    db.sql("DELETE FROM users")
    db.sql("COMMIT")


def stale_or_invalid_call_discards_the_transaction(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    db, _ = install_with_counter(server, name)
    assert admits(db, "account", 100)
    calls: list[tuple[str | None, object]] = [("account", 99), ("account", None), ("account", ""), ("account", "None"), (None, 100)]
    beginnings = ["BEGIN"]
    if server.dialect == "mysql":
        calls += [("account", 2**63), ("long" * 1000, 100)]
        beginnings += ["SET autocommit = 0"]
    for beginning, arguments in product(beginnings, calls):
        db.sql(beginning)
        db.sql(WRITE)
        assert_fails(db, "", db.fence_sql, *arguments)
        assert_cannot_commit(db)


def old_snapshot_discards_the_transaction(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    first, second = install_with_counter(server, name)
    begin_with_read(second, "REPEATABLE READ")
    increment(first, "account", 100)
    assert_fails(second, "before any read", second.fence_sql, "account", 101)
    assert_cannot_commit(second)


def timeout_of_the_wait_discards_the_transaction(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    first, second = install_with_counter(server, name)
    with first.transaction():
        first.fence("account", 100)
        second.sql("BEGIN")
        second.sql("SET innodb_lock_wait_timeout = 1" if server.dialect == "mysql" else "SET LOCAL lock_timeout = 1")
        assert_fails(second, "timeout", second.fence_sql, "account", 101)
    assert_cannot_commit(second)


def deadlock_does_not_turn_on_autocommit(server: Server, name: str) -> None:
    """InnoDB ends the transaction that has written less."""
    if server.dialect != "mysql":
        return
    winner, victim = install_with_counter(server, name)
    assert admits(winner, "a", 100) and admits(winner, "b", 100)
    victim.sql("BEGIN")
    victim.fence("a", 100)
    with winner.transaction():
        winner.fence("b", 100)
        winner.sql("INSERT INTO counter VALUES " + ", ".join(["(0)"] * 100))
        result = start_blocked(server, lambda: winner.fence("a", 100))
        assert_fails(victim, "Deadlock", victim.fence_sql, "b", 100)
        result.result(TIMEOUT)
    assert_cannot_commit(victim)


def call_without_a_transaction_rejects_later_writes(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    db, _ = install_with_counter(server, name)
    assert_needs_transaction(db, db.fence_sql, "account", 100)
    assert_cannot_commit(db)


def next_user_of_the_connection_reads_current_data(server: Server, name: str) -> None:
    """A pool may pass a connection on without a rollback."""
    if server.dialect != "mysql":
        return
    db, other = install_with_counter(server, name)
    assert_needs_transaction(db, db.fence_sql, "account", 100)
    for value in [1, 2]:
        increment(other, "account", 100)
        assert db.sql("SELECT n FROM counter") == value


def rollback_restores_the_defaults_of_the_connection(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    db, other = install_with_counter(server, name)
    db.sql("BEGIN")
    assert_fails(db, "stale fencing token", db.fence_sql, "account", 0)
    db.sql("ROLLBACK")
    with db.transaction():
        db.sql(WRITE)
        before = db.sql("SELECT n FROM counter")
        increment(other, "account", 100)
        assert db.sql("SELECT n FROM counter") == before, "the isolation level is still READ COMMITTED"


def handler_in_a_procedure_cannot_continue_to_write(server: Server, name: str) -> None:
    """The caller has no rights on the fence's tables, so the call uses those of the installer."""
    if server.dialect != "mysql":
        return
    db, _ = install_with_counter(server, name)
    db.sql(f"""
        CREATE PROCEDURE deposit() SQL SECURITY INVOKER BEGIN
          DECLARE CONTINUE HANDLER FOR SQLSTATE 'LH001' DO 0;
          START TRANSACTION;
          CALL leasehold_fence('account', 0);
          {WRITE};
          COMMIT;
        END""")
    server.create_user(name)
    server.administer(f"GRANT EXECUTE ON {name}.* TO {name}; GRANT ALL ON {name}.users TO {name}")
    caller = Database(server, name, name)
    assert_fails(caller, "READ ONLY", "CALL deposit()")
    assert_cannot_commit(caller)


def call_from_a_trigger_fails_its_statement(server: Server, name: str) -> None:
    """A trigger cannot roll back, so even a current token is rejected."""
    if server.dialect != "mysql":
        return
    db, _ = install_with_counter(server, name)
    admin = Database(server, name, server.admin)
    admin.sql("CREATE TRIGGER fenced BEFORE INSERT ON users FOR EACH ROW CALL leasehold_fence('account', 100)")
    with db.transaction():
        assert_fails(db, "not allowed in stored function or trigger", WRITE)
    assert db.sql("SELECT count(*) FROM users") == 0


def xa_transaction_commits_only_without_an_error(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    db, observer = install_with_counter(server, name)
    for token in [100, 99]:
        for statement in ["XA START 'x'", f"CALL leasehold_fence('account', {token})", WRITE, "XA END 'x'", "XA COMMIT 'x' ONE PHASE"]:
            with suppress(db.error):
                db.sql(statement)
        assert observer.sql("SELECT count(*) FROM users") == 1, token
    assert admits(observer, "account", 100)


RULES = [
    stale_or_invalid_call_discards_the_transaction,
    old_snapshot_discards_the_transaction,
    timeout_of_the_wait_discards_the_transaction,
    deadlock_does_not_turn_on_autocommit,
    call_without_a_transaction_rejects_later_writes,
    next_user_of_the_connection_reads_current_data,
    rollback_restores_the_defaults_of_the_connection,
    handler_in_a_procedure_cannot_continue_to_write,
    call_from_a_trigger_fails_its_statement,
    xa_transaction_commits_only_without_an_error,
]
