"""A frozen holder is disconnected, unless the user has chosen another limit. MySQL and SQLite have no such limit."""

from __future__ import annotations

from ..databases import OWNER, Database, Server
from .steps import TIMEOUT, admits, install, start_blocked

POSTGRESQL_LIMIT = "idle_in_transaction_session_timeout"
DAY = 86_400


def preset_postgresql(server: Server, value: str) -> None:
    admin = Database(server, "postgres", server.admin)
    admin.sql(f"ALTER SYSTEM SET {POSTGRESQL_LIMIT} = '{value}'")
    admin.sql("SELECT pg_reload_conf()")
    # New connections inherit the value once the server has read its files.
    while Database(server, "postgres", server.admin).sql(f"SHOW {POSTGRESQL_LIMIT}") != value:
        pass


def postgresql_limit_replaces_only_a_long_one_of_the_server(server: Server, name: str) -> None:
    if server.kind != "postgresql":
        return
    admin = Database(server, name, server.admin)
    server.install(name)

    def limit_after_call(statement: str = "", options: str = "") -> object:
        db = Database(server, name, options=options)
        if statement:
            db.sql(statement)
        before = db.sql(f"SHOW {POSTGRESQL_LIMIT}")
        with db.transaction():
            db.fence("account", 100)
            during = db.sql(f"SHOW {POSTGRESQL_LIMIT}")
        assert db.sql(f"SHOW {POSTGRESQL_LIMIT}") == before
        return during

    for preset, expected in [("20s", "20s"), ("1d", "30s"), ("0", "30s")]:
        preset_postgresql(server, preset)
        assert limit_after_call() == expected, preset
        assert limit_after_call(options="-c application_name=postgres.js") == preset
        assert limit_after_call(f"SET {POSTGRESQL_LIMIT} = '1d'") == "1d"
        assert limit_after_call(options=f"-c {POSTGRESQL_LIMIT}=1d") == "1d"
        for scope in [f"ROLE {OWNER}", f"DATABASE {name}", f"ROLE {OWNER} IN DATABASE {name}"]:
            admin.sql(f"ALTER {scope} SET {POSTGRESQL_LIMIT} = '1d'")
            assert limit_after_call() == "1d", scope
            admin.sql(f"ALTER {scope} RESET {POSTGRESQL_LIMIT}")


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


def frozen_holder_is_disconnected_despite_a_long_preset(server: Server, name: str) -> None:
    if server.kind in ("sqlite", "mysql"):
        return
    if server.kind == "mariadb":
        server.administer(f"SET GLOBAL idle_transaction_timeout = {DAY}")
    else:
        preset_postgresql(server, "1d")
    frozen, successor = install(server, name)
    frozen.sql("BEGIN")
    frozen.fence("frozen", 300)
    assert start_blocked(server, lambda: admits(successor, "frozen", 301)).result(TIMEOUT)
    try:
        frozen.sql("COMMIT")
    except frozen.error:
        return
    raise AssertionError("the frozen holder could commit")


RULES = [
    postgresql_limit_replaces_only_a_long_one_of_the_server,
    mariadb_limit_replaces_only_a_long_one_of_the_server,
    frozen_holder_is_disconnected_despite_a_long_preset,
]
