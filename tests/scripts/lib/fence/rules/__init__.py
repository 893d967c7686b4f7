"""The guarantees of docs/protect-your-data.md, checked with interleaved transactions. Each rule gets an empty database."""

from __future__ import annotations

from collections.abc import Callable

from ..databases import Server
from . import autocommit, calls, caught_errors, deletion, file_recipe, idle_limit, installation


def run(server: Server, prefix: str, rules: list[Callable[[Server, str], None]]) -> None:
    for number, rule in enumerate(rules):
        print(f"{server.kind}, {prefix}: {rule.__name__}", flush=True)
        server.create_database(f"{prefix}{number}")
        rule(server, f"{prefix}{number}")


def check(server: Server) -> None:
    run(server, "rule", [*calls.RULES, *autocommit.RULES, *caught_errors.RULES, *deletion.RULES, *installation.RULES, *idle_limit.RULES])
    if server.kind == "sqlite":
        file_recipe.partial_write_rejects_no_later_holder()
    if server.kind == "mariadb":
        # This setting is off by default before version 11.6, and on since then.
        toggle = "SET GLOBAL innodb_snapshot_isolation = NOT @@GLOBAL.innodb_snapshot_isolation"
        server.administer(toggle)
        run(server, "other_snapshot_isolation", [*calls.RULES, *caught_errors.RULES, *deletion.RULES])
        server.administer(toggle)
