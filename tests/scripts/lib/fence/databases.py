"""Starts a database server, installs the fence of deploy/fence as the manual does, and connects to it.

The user `owner` has no rights beyond its databases, and can also connect to 127.0.0.1. The administrator has only the Unix socket.
"""

from __future__ import annotations

import os
import socket
import sqlite3
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from zoo.chaos import ROOT

KINDS = ["sqlite", "postgresql", "pgbouncer", "mysql", "mariadb"]
FILES = ROOT / "deploy/fence"
OWNER = PASSWORD = "owner"
START_TIMEOUT = 120
POOLER_PORT = 6432
# PostgreSQL does not run as root.
SERVER_USER = "nobody" if os.getuid() == 0 else None


@dataclass(frozen=True)
class Server:
    kind: str
    directory: Path
    port: int

    @property
    def dialect(self) -> str:
        return {"pgbouncer": "postgresql", "mariadb": "mysql"}.get(self.kind, self.kind)

    @property
    def admin(self) -> str:
        return "postgres" if self.dialect == "postgresql" else "root"

    @property
    def file(self) -> Path:
        """The file that an owner installs."""
        return FILES / ("mysql-owner.sql" if self.dialect == "mysql" else f"{self.dialect}.sql")

    def login(self, user: str) -> list[str]:
        """The options with which the database's own programs connect."""
        if self.dialect == "postgresql":
            return [f"--host={self.directory}", f"--port={self.port}", f"--username={user}"]
        return ["--no-defaults", f"--socket={self.directory / 'socket'}", f"--user={user}"] + [f"--password={PASSWORD}"] * (user != "root")

    def run(self, database: str, script: str, user: str = OWNER, *options: str) -> subprocess.CompletedProcess[str]:
        """Runs a script with the command-line client."""
        if self.kind == "sqlite":
            command = ["sqlite3", "-bail", *options, str(self.directory / f"{database}.db")]
        elif self.dialect == "postgresql":
            command = ["psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", *self.login(user), *options, database]
        else:
            command = [self.kind, *self.login(user), *options, database]
        return subprocess.run(command, input=script, text=True, capture_output=True, check=False)

    def run_checked(self, database: str, script: str, user: str = OWNER, *options: str) -> None:
        result = self.run(database, script, user, *options)
        if result.returncode != 0:
            raise RuntimeError(result.stderr)

    def administer(self, script: str) -> None:
        self.run_checked("postgres" if self.dialect == "postgresql" else "mysql", script, self.admin)

    def create_user(self, name: str) -> None:
        self.administer(f"CREATE USER {name} {'PASSWORD' if self.dialect == 'postgresql' else 'IDENTIFIED BY'} '{PASSWORD}'")

    def create_database(self, name: str) -> None:
        if self.dialect == "postgresql":
            self.administer(f"CREATE DATABASE {name} OWNER {OWNER}")
        elif self.dialect == "mysql":
            self.administer(f"CREATE DATABASE {name}; GRANT ALL ON {name}.* TO {OWNER}")

    def install(self, database: str, user: str = OWNER) -> None:
        self.run_checked(database, self.file.read_text(), user, *["--delimiter=//"] * (self.dialect == "mysql"))

    def cleanup_sql(self, used_before: str) -> str:
        """The manual's cleanup, for a time in SQL."""
        if self.dialect == "mysql":
            return f"CALL leasehold_fence_cleanup({used_before})"
        old_rows = f"leasehold_fences WHERE used_at < {used_before}"
        if self.kind == "sqlite":
            return f"DELETE FROM {old_rows}"
        return f"DELETE FROM leasehold_fences WHERE name IN (SELECT name FROM {old_rows} FOR UPDATE SKIP LOCKED)"


class Database:
    """One connection. `sql` uses `?` for parameters, and a transaction needs an explicit BEGIN."""

    def __init__(self, server: Server, name: str, user: str = OWNER, options: str = "") -> None:
        self.server, self.name = server, name
        self.connection: Any
        self.error: type[Exception]
        if server.kind == "sqlite":
            self.connection = sqlite3.connect(server.directory / f"{name}.db", timeout=60, isolation_level=None, check_same_thread=False)
            self.connection.execute("PRAGMA synchronous = OFF")
            self.error, self.fence_sql = sqlite3.Error, "INSERT INTO leasehold_fence VALUES (?, ?)"
        elif server.dialect == "postgresql":
            import psycopg

            port = POOLER_PORT if server.kind == "pgbouncer" and user == OWNER else server.port
            address = f"host='{server.directory}' port={port} user={user} dbname={name}"
            self.connection = psycopg.connect(address, options=options, autocommit=True, prepare_threshold=None)
            self.error, self.fence_sql = psycopg.Error, "SELECT leasehold_fence(?, ?)"
        else:
            import pymysql

            path, password = str(server.directory / "socket"), "" if user == server.admin else PASSWORD
            self.connection = pymysql.connect(unix_socket=path, user=user, password=password, database=name, autocommit=True)
            self.error, self.fence_sql = pymysql.Error, "CALL leasehold_fence(?, ?)"

    def sql(self, statement: str, *parameters: object) -> Any:
        """Returns the first value of the result, if there is one."""
        cursor = self.connection.cursor()
        cursor.execute(statement if self.server.kind == "sqlite" else statement.replace("?", "%s"), parameters)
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


def await_ready(server: Server, database: str, user: str, *options: str) -> None:
    deadline = time.monotonic() + START_TIMEOUT
    while (result := server.run(database, "SELECT 1", user, *options)).returncode:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{server.kind} did not start: {result.stderr}{(server.directory / 'server.log').read_text()}")
        time.sleep(0.2)


@contextmanager
def start(kind: str, directory: Path) -> Iterator[Server]:
    """MySQL and MariaDB get a binary log, as managed databases have."""
    data = directory / "data"
    directory.chmod(0o777)
    with ExitStack() as stack:
        log = stack.enter_context((directory / "server.log").open("w"))
        # While this socket is bound but not listening, the kernel gives its port to no other program that needs a free one.
        reservation = stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        server = Server(kind, directory, reservation.getsockname()[1])

        def launch(*command: str) -> subprocess.Popen[bytes]:
            process = stack.enter_context(subprocess.Popen(command, cwd=directory, user=SERVER_USER, stdout=log, stderr=log))
            # PostgreSQL would wait for its clients after SIGTERM.
            stack.callback(process.send_signal, 2 if command[0] == "postgres" else 15)
            return process

        def prepare(*command: str) -> None:
            if launch(*command).wait():
                raise RuntimeError(f"{command[0]} failed: {(directory / 'server.log').read_text()}")

        if server.dialect == "postgresql":
            access = ["--auth-local=trust", "--auth-host=scram-sha-256", "--username=postgres"]
            prepare("initdb", "--no-sync", *access, "--encoding=UTF8", "--no-locale", str(data))
            launch("postgres", "-F", "-D", str(data), "-k", str(directory), "-h", "127.0.0.1", "-p", str(server.port))
            await_ready(server, "postgres", server.admin)
            server.create_user(OWNER)
            if kind == "pgbouncer":
                (directory / "pool.ini").write_text(
                    f"[databases]\n* = host={directory} port={server.port} user={OWNER}\n[pgbouncer]\nunix_socket_dir = {directory}\n"
                    "auth_type = any\npool_mode = transaction\ndefault_pool_size = 4\n"
                )
                launch("pgbouncer", "pool.ini")
                await_ready(server, "postgres", OWNER, f"--port={POOLER_PORT}")
        elif server.dialect == "mysql":
            common = ["--no-defaults", f"--datadir={data}", "--skip-name-resolve"]
            if kind == "mysql":
                prepare("mysqld", *common, "--initialize-insecure")
            else:
                prepare("mariadb-install-db", *common, "--auth-root-authentication-method=normal", "--skip-test-db")
            addresses = [f"--socket={directory / 'socket'}", "--bind-address=127.0.0.1", f"--port={server.port}", "--loose-mysqlx=OFF"]
            options = ["--log-bin=binlog", "--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0", f"--pid-file={directory / 'pid'}"]
            launch(f"{kind}d", *common, *addresses, *options)
            await_ready(server, "mysql", server.admin)
            server.administer("DROP USER IF EXISTS 'root'@'127.0.0.1'")
            server.create_user(OWNER)
            version = Database(server, "mysql", server.admin).sql("SELECT VERSION()")
            assert ("MariaDB" in version) == (kind == "mariadb"), f"{kind}d is {version}: put the right server first on PATH"
        yield server
