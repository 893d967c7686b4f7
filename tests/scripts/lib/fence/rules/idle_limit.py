"""A frozen holder is disconnected on MariaDB, and on PostgreSQL after the guide's statement. MySQL and SQLite have no such limit."""

from __future__ import annotations

import re

from zoo.chaos import ROOT

from ..databases import Database, Server
from .steps import TIMEOUT, admits, install, start_blocked

POSTGRESQL_LIMIT = "idle_in_transaction_session_timeout"
DAY = 86_400


def assert_call_keeps_the_limit(db: Database, token: int) -> None:
    for limit in ["0", "20s", "1d"]:
        with db.transaction():
            db.sql(f"SET LOCAL {POSTGRESQL_LIMIT} = '{limit}'")
            db.fence("account", token)
            assert db.sql(f"SHOW {POSTGRESQL_LIMIT}") == limit


def postgresql_fence_sets_no_limit(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    db, _ = install(server, name)
    assert_call_keeps_the_limit(db, 100)


def mariadb_limit_replaces_only_a_long_one_of_the_server(server: Server, name: str) -> None:
    if server.kind != "mariadb":
        return
    server.install(name)
    # Oracle's client removes comments, including those that MariaDB would execute.
    assert "/*" not in server.file.read_text()
    general, write = "idle_transaction_timeout", "idle_write_transaction_timeout"
    for presets, own_setting, expected in [
        ((DAY, 0), "", (30, 0)),
        ((20, 0), "", (20, 0)),
        ((20, DAY), "", (20, 30)),
        ((DAY, 20), "", (DAY, 20)),
        ((DAY, 0), f"{general} = 600", (600, 0)),
        ((0, 0), f"{write} = 600", (0, 600)),
        ((0, 0), "wait_timeout = 20", (0, 0)),
        ((0, 0), "", (30, 0)),
    ]:
        server.administer(f"SET GLOBAL {general} = {presets[0]}, GLOBAL {write} = {presets[1]}")
        db = Database(server, name)
        if own_setting:
            db.sql(f"SET SESSION {own_setting}")
        assert admits(db, "account", 100)
        assert (db.sql(f"SELECT @@{general}"), db.sql(f"SELECT @@{write}")) == expected, (presets, own_setting)


def frozen_holder_is_disconnected(server: Server, name: str) -> None:
    if server.kind in ("sqlite", "mysql"):
        return
    if server.kind == "mariadb":
        server.administer(f"SET GLOBAL idle_transaction_timeout = {DAY}")
    else:
        [statement] = re.findall(rf"ALTER [^`\n]*{POSTGRESQL_LIMIT}[^`\n]*", (ROOT / "docs/protect-your-data.md").read_text())
        server.run_checked(name, statement)
    frozen, successor = install(server, name)
    frozen.sql("BEGIN")
    frozen.fence("frozen", 300)
    assert start_blocked(server, lambda: admits(successor, "frozen", 301)).result(TIMEOUT)
    if server.dialect == "postgresql":
        # The takeovers that follow must work without a limit.
        server.run_checked(name, f"ALTER ROLE CURRENT_USER RESET {POSTGRESQL_LIMIT}")
    try:
        frozen.sql("COMMIT")
    except frozen.error:
        return
    raise AssertionError("the frozen holder could commit")


RULES = [
    postgresql_fence_sets_no_limit,
    mariadb_limit_replaces_only_a_long_one_of_the_server,
    frozen_holder_is_disconnected,
]
