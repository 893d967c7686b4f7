"""Starts a database with the fence of deploy/fence, and connects to it. The servers listen only on a Unix socket."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from zoo.chaos import ROOT

KINDS = ["sqlite", "postgresql", "pgbouncer", "mysql", "mariadb"]
START_TIMEOUT = 120
# PostgreSQL does not run as root.
SERVER_USER = "nobody" if os.getuid() == 0 else None


class Database:
    """One connection. `sql` uses `?` for parameters, and a transaction needs an explicit BEGIN."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.kind, self.directory = kind, directory
        self.connection: Any
        self.error: type[Exception]
        if kind == "sqlite":
            self.connection = sqlite3.connect(directory / "test.db", timeout=60, isolation_level=None, check_same_thread=False)
            self.connection.execute("PRAGMA synchronous = OFF")
            self.error, self.fence_sql = sqlite3.Error, "INSERT INTO leasehold_fence VALUES (?, ?)"
        elif kind in ("postgresql", "pgbouncer"):
            import psycopg

            port = 6432 if kind == "pgbouncer" else 5432
            self.connection = psycopg.connect(host=str(directory), port=port, user="postgres", autocommit=True, prepare_threshold=None)
            self.error, self.fence_sql = psycopg.Error, "SELECT leasehold_fence(?, ?)"
        else:
            import pymysql  # type: ignore[import-untyped]

            self.connection = pymysql.connect(unix_socket=str(directory / "socket"), user="root", database="test", autocommit=True)
            self.error, self.fence_sql = pymysql.Error, "CALL leasehold_fence(?, ?)"

    def sql(self, statement: str, *parameters: object) -> Any:
        """Returns the first value of the result, if there is one."""
        cursor = self.connection.cursor()
        cursor.execute(statement if self.kind == "sqlite" else statement.replace("?", "%s"), parameters)
        rows = cursor.fetchall() if cursor.description else []
        return rows[0][0] if rows else None

    def fence(self, name: str, token: int | None) -> None:
        self.sql(self.fence_sql, name, token)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        self.sql("BEGIN")
        try:
            yield
        except self.error:
            self.sql("ROLLBACK")
            raise
        self.sql("COMMIT")


def run_when_ready(command: list[str], script: str) -> None:
    deadline = time.monotonic() + START_TIMEOUT
    while (result := subprocess.run(command, input=script, text=True, capture_output=True, check=False)).returncode:
        if "connect" not in result.stderr.lower() or time.monotonic() > deadline:
            raise RuntimeError(f"{command[0]}: {result.stderr}")
        time.sleep(0.2)


@contextmanager
def start(kind: str, directory: Path) -> Iterator[None]:
    """Installs the fence twice, which must do no harm."""
    file = {"pgbouncer": "postgresql", "mariadb": "mysql"}.get(kind, kind)
    script, data = (ROOT / f"deploy/fence/{file}.sql").read_text() * 2, directory / "data"
    directory.chmod(0o777)
    with ExitStack() as stack:
        log = stack.enter_context((directory / "server.log").open("w"))

        def launch(*command: str) -> subprocess.Popen[bytes]:
            process = stack.enter_context(subprocess.Popen(command, cwd=directory, user=SERVER_USER, stdout=log, stderr=log))
            # PostgreSQL would wait for its clients after SIGTERM.
            stack.callback(process.send_signal, 2 if command[0] == "postgres" else 15)
            return process

        def prepare(*command: str) -> None:
            if launch(*command).wait():
                raise RuntimeError(f"{command[0]} failed: {(directory / 'server.log').read_text()}")

        if kind == "sqlite":
            Database(kind, directory).connection.executescript(script)
        elif file == "postgresql":
            prepare("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--no-locale", str(data))
            launch("postgres", "-F", "-D", str(data), "-k", str(directory), "-h", "")
            client = ["psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--username=postgres", f"--host={directory}"]
            run_when_ready(client, script)
            if kind == "pgbouncer":
                (directory / "pool.ini").write_text(
                    f"[databases]\npostgres = host={directory} user=postgres\n[pgbouncer]\nunix_socket_dir = {directory}\n"
                    "auth_type = any\npool_mode = transaction\ndefault_pool_size = 2\n"
                )
                launch("pgbouncer", "pool.ini")
                run_when_ready([*client, "--port=6432"], "SELECT 1")
        else:
            common, socket = ["--no-defaults", f"--datadir={data}"], f"--socket={directory / 'socket'}"
            if kind == "mysql":
                prepare("mysqld", *common, "--initialize-insecure")
            else:
                prepare("mariadb-install-db", *common, "--auth-root-authentication-method=normal", "--skip-test-db")
            options = ["--skip-networking", "--loose-mysqlx=OFF", "--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0"]
            launch(f"{kind}d", *common, socket, f"--pid-file={directory / 'pid'}", *options)
            run_when_ready([kind, "--no-defaults", socket, "--user=root"], f"CREATE DATABASE test; USE test;\n{script}")
        yield
