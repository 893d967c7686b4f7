"""A call that protects nothing fails, and every other call succeeds. SQLite cannot distinguish them."""

from __future__ import annotations

import secrets
from itertools import product

from psycopg.pq import DiagnosticField, ExecStatus

from ..databases import Database, Server
from .steps import LEVELS, admits, assert_needs_transaction, begin, install

CALL = "SELECT leasehold_fence('account', 100)"
OTHER_CALL = "SELECT leasehold_fence('other', 100)"
INCREMENT = "UPDATE counter SET n = n + 1"
IMMEDIATE = "SET CONSTRAINTS ALL IMMEDIATE"
# None of these uses a table, so the caller's work can only follow it.
LONE_CALLS = [
    CALL,
    "SELECT * FROM public.leasehold_fence('account', 100) AS fence",
    "/* app='bank'; */ SELECT leasehold_fence('account', 100) -- it's (traced",
    "SELECT leasehold_fence('account', 100), leasehold_fence('other', 100)",
    "SELECT leasehold_fence(name, 100) FROM unnest(ARRAY['account', 'other']) AS name",
    f"SELECT counter FROM ({CALL}) AS fence (counter)",
    f"WITH fence AS ({CALL}) SELECT * FROM fence",
    "VALUES (leasehold_fence('account', 100))",
    f"{CALL}; {OTHER_CALL}",
    f"{CALL}; {CALL}",
    f"SET LOCAL lock_timeout = '1min'; {CALL}; SELECT 1",
    f"{IMMEDIATE}; {CALL}",
    f"{CALL}; {IMMEDIATE}",
    f"{CALL}, pg_advisory_xact_lock(1)",
    f"{CALL} FROM pg_class LIMIT 1",
    "SELECT only_call()",
    "CALL only_call_procedure()",
    "DO $$ BEGIN PERFORM only_call(); END $$",
    # PostgreSQL stores a name of this length in a TOAST table.
    f"SELECT leasehold_fence('{secrets.token_hex(1200)}', 100)",
]
# Each is a whole transaction, and adds 1 to the counter.
WRITES = [
    f"BEGIN; {CALL}; {INCREMENT}; COMMIT",
    f"{CALL}; {INCREMENT}",
    f"{INCREMENT}; {CALL}",
    f"{CALL}; {INCREMENT}; {OTHER_CALL}",
    f"BEGIN; SAVEPOINT first; {CALL}; RELEASE first; SAVEPOINT second; {INCREMENT}; COMMIT",
    f"{IMMEDIATE}; {CALL}; {INCREMENT}",
    f"{CALL}; {OTHER_CALL}; {IMMEDIATE}; {INCREMENT}",
    f"{CALL}; {INCREMENT}; {IMMEDIATE}; {OTHER_CALL}",
    f"{INCREMENT} WHERE leasehold_fence('account', 100) > 0",
    f"WITH fence AS ({CALL}) {INCREMENT} FROM fence",
    "SELECT deposit()",
    "CALL deposit_and_commit()",
    f"DO $$ BEGIN PERFORM only_call(); {INCREMENT}; END $$",
    f"DO $$ BEGIN PERFORM only_call(); {INCREMENT}; EXCEPTION WHEN division_by_zero THEN NULL; END $$",
]
READS = [
    f"{CALL} FROM counter",
    f"{CALL}; TABLE counter",
    f"{CALL} FROM counter_view",
    "SELECT leasehold_fence('account', (SELECT 100 FROM counter))",
    f"{CALL}, balance()",
]


def install_with_counter(server: Server, name: str) -> Database:
    db, _ = install(server, name)
    db.sql("CREATE TABLE counter AS SELECT 0 AS n")
    db.sql("CREATE VIEW counter_view AS TABLE counter")
    db.sql("CREATE FUNCTION balance() RETURNS int STABLE LANGUAGE sql AS 'TABLE counter'")
    db.sql(f"CREATE FUNCTION only_call() RETURNS bigint LANGUAGE sql AS $$ {CALL} $$")
    db.sql(f"CREATE PROCEDURE only_call_procedure() LANGUAGE sql AS $$ {CALL} $$")
    db.sql(f"CREATE FUNCTION deposit() RETURNS void LANGUAGE sql AS $$ {CALL}; {INCREMENT} $$")
    db.sql("CREATE PROCEDURE deposit_and_commit() LANGUAGE plpgsql AS $$ BEGIN PERFORM deposit(); COMMIT; END $$")
    return db


def send_pipeline(db: Database, *statements: str) -> str | None:
    """Sends the statements with one Sync at the end, and returns the SQLSTATE of the error, if there is one.

    This uses libpq directly, because psycopg's own pipeline cannot be left after an error at the Sync.
    """
    connection, state = db.connection.pgconn, None
    connection.enter_pipeline_mode()
    for statement in statements:
        connection.send_query_params(statement.encode(), [])
    connection.pipeline_sync()
    while (result := connection.get_result()) is None or result.status != ExecStatus.PIPELINE_SYNC:
        if result is not None and result.status == ExecStatus.FATAL_ERROR:
            state = result.error_field(DiagnosticField.SQLSTATE).decode()
    connection.exit_pipeline_mode()
    return state


def call_without_a_transaction_fails(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    db, _ = install(server, name)
    # First the lock has no row, and then it has one.
    for token in [100, 101]:
        assert_needs_transaction(db, db.fence_sql, "account", 400)
        db.sql("ROLLBACK")
        assert admits(db, "account", token), "the failed call recorded its token"


def calls_without_other_work_fail(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for statement in LONE_CALLS:
        assert_needs_transaction(db, statement)
        with db.transaction():
            db.sql(statement)
    for level in LEVELS if server.kind == "postgresql" else []:
        db.sql(f"SET default_transaction_isolation = '{level}'")
        assert_needs_transaction(db, db.fence_sql, level, 100)


def commit_between_the_call_and_the_work_fails(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    assert_needs_transaction(db, f"BEGIN; {CALL}; COMMIT; {INCREMENT}")
    assert_needs_transaction(db, f"DO $$ BEGIN PERFORM only_call(); COMMIT; {INCREMENT}; END $$")
    assert send_pipeline(db, f"DO $$ BEGIN PERFORM only_call(); COMMIT; {INCREMENT}; END $$") == "25000"
    assert db.sql("SELECT n FROM counter") == 0


def tables_of_other_transactions_do_not_count(server: Server, name: str) -> None:
    """The predicate locks of a committed transaction remain while one that overlapped it is open."""
    if server.kind != "postgresql":
        return
    db, other = install_with_counter(server, name), Database(server, name)
    for connection in [other, db]:
        begin(connection, "SERIALIZABLE")
        connection.sql("TABLE counter")
    db.sql(INCREMENT)
    db.sql("COMMIT")
    assert db.sql("SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'SIReadLock'")
    assert_needs_transaction(db, CALL)


def fence_of_another_schema_is_no_work(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db, _ = install(server, name)
    server.run_checked(name, f"CREATE SCHEMA tenant; SET search_path = tenant;\n{server.file.read_text()}")
    assert_needs_transaction(db, f"{CALL}; SELECT tenant.leasehold_fence('account', 100)")
    assert_needs_transaction(db, "SET LOCAL search_path = ''; SELECT tenant.leasehold_fence('account', 100)")


def execute_counts_as_its_prepared_statement(server: Server, name: str) -> None:
    """A pooler does not keep the statements that SQL prepares."""
    if server.kind != "postgresql":
        return
    db = install_with_counter(server, name)
    db.sql(f"PREPARE plain AS {CALL}")
    assert_needs_transaction(db, "EXECUTE plain")
    with db.transaction():
        db.sql("EXECUTE plain")
    db.sql(f"PREPARE deposit AS {INCREMENT} WHERE leasehold_fence('account', 100) > 0")
    for statement in ["EXECUTE deposit", f"EXECUTE plain; {INCREMENT}"]:
        db.sql(statement)
    assert db.sql("SELECT n FROM counter") == 2


def statement_that_uses_a_table_succeeds(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for statement in [*WRITES, *READS]:
        db.sql(statement)
    # With parameters, the driver uses the extended protocol.
    db.sql(f"{INCREMENT} WHERE leasehold_fence(?, ?) > 0", "account", 100)
    assert db.sql("SELECT n FROM counter") == len(WRITES) + 1
    db.sql(f"{CALL}; DROP TABLE counter CASCADE")


def call_from_a_trigger_succeeds(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    db.sql("CREATE FUNCTION fence_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM only_call(); RETURN NEW; END $$")
    for trigger in [
        "TRIGGER fenced BEFORE INSERT ON counter FOR EACH STATEMENT",
        "TRIGGER fenced BEFORE INSERT ON counter FOR EACH ROW",
        "TRIGGER fenced AFTER INSERT ON counter FOR EACH ROW",
        "CONSTRAINT TRIGGER fenced AFTER INSERT ON counter INITIALLY DEFERRED FOR EACH ROW",
    ]:
        db.sql(f"CREATE {trigger} EXECUTE FUNCTION fence_row()")
        db.sql("INSERT INTO counter VALUES (1), (1)")
        db.sql("DROP TRIGGER fenced ON counter")
    assert db.sql("SELECT sum(n) FROM counter") == 8


def pipeline_succeeds_with_a_table_or_a_commit(server: Server, name: str) -> None:
    """Drivers send a batch without BEGIN, as for `executemany`, and the server commits it as a whole."""
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for batch in [(CALL, OTHER_CALL), (CALL, "SELECT 1"), ("SELECT 1", CALL)]:
        assert send_pipeline(db, *batch) == "25000", batch
    for work in [(CALL, INCREMENT), (INCREMENT, CALL), (CALL, INCREMENT, CALL), ("BEGIN", CALL, "COMMIT")]:
        assert send_pipeline(db, *work) is None, work
    assert db.sql("SELECT n FROM counter") == 3


def only_a_transaction_without_commit_reads_the_locks(server: Server, name: str) -> None:
    """Reading pg_locks copies the locks of the whole server. Without the right to do so, a transaction that tries it fails."""
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    server.run_checked(name, "REVOKE SELECT ON pg_locks FROM PUBLIC", server.admin)
    for statements in [[CALL], [CALL, OTHER_CALL, INCREMENT], [INCREMENT, CALL]]:
        with db.transaction():
            for statement in statements:
                db.sql(statement)
    assert send_pipeline(db, CALL, INCREMENT) == "42501"


def immediate_constraints_reject_no_transaction(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for position, savepoint in product(range(4), ["SELECT", "SAVEPOINT nested"]):
        statements = [savepoint, CALL, CALL, INCREMENT]
        statements.insert(position, IMMEDIATE)
        with db.transaction():
            for statement in statements:
                db.sql(statement)
    assert db.sql("SELECT n FROM counter") == 8


RULES = [
    call_without_a_transaction_fails,
    calls_without_other_work_fail,
    commit_between_the_call_and_the_work_fails,
    tables_of_other_transactions_do_not_count,
    fence_of_another_schema_is_no_work,
    execute_counts_as_its_prepared_statement,
    statement_that_uses_a_table_succeeds,
    call_from_a_trigger_succeeds,
    pipeline_succeeds_with_a_table_or_a_commit,
    only_a_transaction_without_commit_reads_the_locks,
    immediate_constraints_reject_no_transaction,
]
