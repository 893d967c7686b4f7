"""A call that protects nothing fails, and every other call succeeds. SQLite cannot distinguish them."""

from __future__ import annotations

from itertools import product

from psycopg.pq import DiagnosticField, ExecStatus

from ..databases import Database, Server
from .steps import LEVELS, admits, assert_needs_transaction, install

CALL = "SELECT leasehold_fence('account', 100)"
INCREMENT = "UPDATE counter SET n = n + 1"
# As drivers, query builders and tracing libraries write them.
LONE_CALLS = [
    CALL,
    "\n  select Leasehold_Fence (\n'account' , 100\n) ;\n",
    "SELECT * FROM public.leasehold_fence('account', 100) AS fence",
    """SELECT "public"."leasehold_fence"('account'::text, CAST(100 AS bigint))::text AS "the token\"""",
    "SELECT leasehold_fence(lock_name => 'it''s; a ) -- name', lock_token => 100)",
    "/* app='bank'; */ SELECT leasehold_fence('account', 100) -- it's (traced",
    "SELECT leasehold_fence('account', 100), leasehold_fence('other', 100)",
    f"{CALL} AS leasehold_fence_1 \n LIMIT 1::INTEGER OFFSET 0",
    f"{CALL} IS NOT NULL AS counter FETCH FIRST 1 ROWS ONLY",
    "SELECT leasehold_fence(concat('acc', 'ount')::varchar(99), CAST((100) AS numeric(20))::bigint)",
    "SELECT 1 FROM leasehold_fence('counter', 100)",
    "SELECT count(*) FROM leasehold_fence($$counter$$, 100)",
    "SELECT f.token, 1 FROM leasehold_fence(E'it\\'s', 100) AS f(token)",
    f"SELECT count(*) FROM ({CALL}) AS anon_1",
    f"WITH fence AS ({CALL}) SELECT * FROM fence",
    "VALUES (leasehold_fence('account', 100))",
]
# Each reads a table, or calls a function that might use one.
QUERIES_WITH_WORK = [
    f"{CALL} FROM Counter LIMIT 1",
    "SELECT n FROM leasehold_fence('account', 100) AS f, public.counter",
    """SELECT 1 FROM leasehold_fence('account', 100) AS f JOIN "A ""view"" -- quoted" ON true""",
    f"{CALL} UNION ALL TABLE counter",
    f"{CALL} FROM Übersicht",
    "SELECT leasehold_fence('account', (SELECT 100 + n FROM counter))",
    "SELECT leasehold_fence(E'it\\'s', 100) FROM counter WHERE E'it\\'s' <> ''",
    "SELECT leasehold_fence($a$it's$a$, 100) FROM counter WHERE $$it's$$ <> ''",
    "SELECT leasehold_fence('account', 100 + balance())",
    f"{CALL} LIMIT 1 + public.balance()",
    f"{CALL}, pg_notify('account', 'changed')",
]


def install_with_counter(server: Server, name: str) -> Database:
    db, _ = install(server, name)
    db.sql("CREATE TABLE counter AS SELECT 0 AS n")
    return db


def call_without_a_transaction_fails(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    db, _ = install(server, name)
    # First the lock has no row, and then it has one.
    for token in [100, 101]:
        assert_needs_transaction(db, db.fence_sql, "account", 400)
        assert admits(db, "account", token), "the failed call recorded its token"


def every_spelling_of_a_lone_call_fails(server: Server, name: str) -> None:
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


def execute_counts_as_its_prepared_statement(server: Server, name: str) -> None:
    """A pooler does not keep the statements that SQL prepares."""
    if server.kind != "postgresql":
        return
    db = install_with_counter(server, name)
    for prepared, statement in [
        (f"plain AS {CALL}", "EXECUTE plain"),
        ("Typed(text, numeric(20)) AS SELECT leasehold_fence($1, $2::bigint);", "execute TYPED ('it''s; a name', 100); -- traced"),
        (f'"Quoted name" AS {CALL}', '/* app */ EXECUTE "Quoted name"'),
    ]:
        db.sql(f"PREPARE {prepared}")
        assert_needs_transaction(db, statement)
        with db.transaction():
            db.sql(statement)
    db.sql(f"PREPARE deposit AS {INCREMENT} WHERE leasehold_fence('account', 100) > 0")
    for statement in ["EXECUTE deposit", f"EXECUTE plain; {INCREMENT}"]:
        db.sql(statement)
    assert db.sql("SELECT n FROM counter") == 2


def statement_that_does_more_than_the_call_succeeds(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    db.sql(f"CREATE FUNCTION deposit() RETURNS void LANGUAGE sql AS $$ {CALL}; {INCREMENT} $$")
    statements = [
        f"BEGIN; {CALL}; {INCREMENT}; COMMIT",
        f"{CALL}; {INCREMENT}",
        f"{CALL} /* first */; {INCREMENT} /* second */; {CALL}",
        f"{INCREMENT} WHERE leasehold_fence('account', 100) > 0",
        f"WITH fence AS ({CALL}) {INCREMENT} FROM fence",
        "SELECT deposit()",
        f"{CALL}, deposit()",
        f"DO $$ BEGIN PERFORM leasehold_fence('account', 100); {INCREMENT}; END $$",
    ]
    for statement in statements:
        db.sql(statement)
    # With parameters, the driver uses the extended protocol.
    db.sql(f"{INCREMENT} WHERE leasehold_fence(?, ?) > 0", "account", 100)
    assert db.sql("SELECT n FROM counter") == len(statements) + 1
    # A transaction that only records its token is no mistake either.
    db.sql("BEGIN; SELECT leasehold_fence('account', 101); COMMIT")
    assert not admits(db, "account", 100)


def query_that_may_use_a_table_succeeds(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    db.sql("""CREATE VIEW "A ""view"" -- quoted" AS TABLE counter; CREATE VIEW Übersicht AS TABLE counter""")
    db.sql("CREATE FUNCTION balance() RETURNS int STABLE LANGUAGE sql AS 'TABLE counter'")
    for statement in QUERIES_WITH_WORK:
        assert db.sql(statement) is not None, statement


def pipeline_is_a_transaction(server: Server, name: str) -> None:
    """Drivers send a batch without BEGIN, and the server commits it as a whole. The fence sees no statement between two calls."""
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for batch in [(CALL, INCREMENT), (INCREMENT, CALL), (CALL, INCREMENT, CALL)]:
        with db.connection.pipeline():
            for statement in batch:
                db.connection.execute(statement)
    assert db.sql("SELECT n FROM counter") == 3


def postgres_js_gets_the_error_before_the_result(server: Server, name: str) -> None:
    """The driver prepares a statement at its first use, and only binds it later."""
    if server.kind != "postgresql":
        return
    server.install(name)
    db = Database(server, name, options="-c application_name=postgres.js")
    connection = db.connection.pgconn

    def send_call(is_first_use: bool) -> list[bytes | None]:
        """Returns the SQLSTATE of the call's own result, and then that of any later error."""
        connection.enter_pipeline_mode()
        if is_first_use:
            connection.send_prepare(b"call", CALL.encode())
        connection.send_query_prepared(b"call", [])
        connection.pipeline_sync()
        states = []
        while (result := connection.get_result()) is None or result.status != ExecStatus.PIPELINE_SYNC:
            if result is not None and result.status != ExecStatus.COMMAND_OK:
                states.append(result.error_field(DiagnosticField.SQLSTATE))
        connection.exit_pipeline_mode()
        return states

    assert [send_call(True), send_call(False)] == [[b"25000"]] * 2
    connection.enter_pipeline_mode()
    connection.send_prepare(b"begin", b"BEGIN")
    connection.send_query_prepared(b"begin", [])
    assert send_call(False) == [None]
    db.sql("COMMIT")
    assert not admits(db, "account", 99)


def immediate_constraints_reject_no_transaction(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db = install_with_counter(server, name)
    for position, savepoint in product(range(4), ["SELECT", "SAVEPOINT nested"]):
        statements = [savepoint, CALL, CALL, INCREMENT]
        statements.insert(position, "SET CONSTRAINTS ALL IMMEDIATE")
        with db.transaction():
            for statement in statements:
                db.sql(statement)
    assert db.sql("SELECT n FROM counter") == 8


RULES = [
    call_without_a_transaction_fails,
    every_spelling_of_a_lone_call_fails,
    execute_counts_as_its_prepared_statement,
    statement_that_does_more_than_the_call_succeeds,
    query_that_may_use_a_table_succeeds,
    pipeline_is_a_transaction,
    postgres_js_gets_the_error_before_the_result,
    immediate_constraints_reject_no_transaction,
]
