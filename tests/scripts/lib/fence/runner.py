"""Checks the fence's rules on a real database, installs it with migration tools, and runs workers under `leasehold chaos`."""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from zoo import chaos

from . import databases, frameworks, rules
from .databases import Database, Server
from .rules.steps import FUTURE

COPIES = 3
CLEANUP_INTERVAL = 0.05
# Each copy gets files of its own, so that lines do not mix.
REDIRECT = ["sh", "-c", 'echo >>starts; exec "$@" >>"$LEASEHOLD_COPY.out" 2>>"$LEASEHOLD_COPY.err"', "sh"]
EMPTY_FENCE = {
    "postgresql": [
        "CREATE OR REPLACE FUNCTION leasehold_fence(lock_name text, lock_token bigint) RETURNS bigint LANGUAGE sql AS 'SELECT lock_token'"
    ],
    "mysql": ["DROP PROCEDURE leasehold_fence", "CREATE PROCEDURE leasehold_fence(name TEXT, token BIGINT) DO 0"],
    "sqlite": ["DROP TRIGGER leasehold_check_fence", "CREATE TRIGGER ignored INSTEAD OF INSERT ON leasehold_fence BEGIN SELECT 1; END"],
}


class Run:
    """Copies of a worker under takeovers, beside a cleanup that deletes every row that it can."""

    def __init__(self, db: Database, directory: Path, worker: list[str]) -> None:
        self.db, self.directory, self.worker = db, directory, worker
        self.takeovers = 0
        # The highest deleted token after each cleanup. It changes only if a row was deleted.
        self.floors: set[int] = set()
        self.errors: Counter[str] = Counter()

    def read(self, pattern: str) -> str:
        return "".join(path.read_text() for path in self.directory.glob(pattern))

    def acknowledged(self) -> list[int]:
        return [int(balance) for balance in re.findall(r"^(\d+)\n", self.read("*.out"), re.MULTILINE)]

    def count_lost(self) -> int:
        """A deposit is lost if another wrote the same balance, or if the balance has fallen below it."""
        acknowledged = self.acknowledged()
        balance = self.db.sql("SELECT balance FROM accounts")
        return len(acknowledged) - len({written for written in acknowledged if written <= balance})

    def count_errors(self) -> Counter[str]:
        kinds = "stale fencing token|snapshot may lack|force-released"
        lines = re.findall(r"^error: (.*)", self.read("*.err"), re.MULTILINE)
        return Counter(kind[0] if (kind := re.search(kinds, line)) else line for line in lines)

    def follow_progress(self, process: subprocess.Popen[str]) -> None:
        for line in process.stderr or ():
            if progress := re.search(r"(\d+) takeovers", line):
                self.takeovers = int(progress[1])

    def until(self, is_done: Callable[[], bool]) -> None:
        db, server = self.db, self.db.server
        for pattern in ("starts", "*.out", "*.err"):
            for path in self.directory.glob(pattern):
                path.unlink()
        db.sql("UPDATE accounts SET balance = 0")
        flags = ["--duration=15m", "--faults=force-release", f"--copies={COPIES}"]
        floor_table = "leasehold_fence_buckets" if server.dialect == "mysql" else "leasehold_fence_floor"
        with chaos.start(self.directory, flags, [*REDIRECT, *self.worker]) as process, ThreadPoolExecutor() as readers:
            assert process.stdout
            report = readers.submit(process.stdout.read)
            readers.submit(self.follow_progress, process)
            try:
                while not is_done():
                    assert process.poll() is None, f"the run ended first: {self.takeovers} takeovers, {self.count_errors()}"
                    assert len(self.read("starts")) <= COPIES, f"a copy exited:\n{self.read('*.out')[-4000:]}{self.read('*.err')[-4000:]}"
                    db.sql(server.cleanup_sql(FUTURE))
                    self.floors.add(db.sql(f"SELECT MAX(token) FROM {floor_table}"))
                    time.sleep(CLEANUP_INTERVAL)
            finally:
                # Stopping the copies causes more.
                self.errors = self.count_errors()
                process.terminate()
        [group] = json.loads(report.result())["groups"]
        self.takeovers = group["stale_holders"]

    def __str__(self) -> str:
        deposits = f"{self.count_lost()} of {len(self.acknowledged())} deposits lost"
        return f"{self.takeovers} takeovers, {deposits}, {len(self.floors) - 1} cleanups deleted a row, errors: {dict(self.errors)}"


def check_worker(name: str, db: Database, directory: Path, worker: list[str], takeovers: int) -> None:
    db.sql("CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)")
    db.sql("INSERT INTO accounts VALUES (1, 0)")

    def has_evidence() -> bool:
        if fenced.takeovers < takeovers:
            return False
        is_exercised = len(fenced.floors) > takeovers // 10 + 1 and fenced.count_errors()["stale fencing token"] > 0
        return fenced.count_lost() > 0 or (is_exercised and len(fenced.acknowledged()) >= takeovers)

    fenced = Run(db, directory, worker)
    fenced.until(has_evidence)
    print(f"{db.server.kind}, {name}, fenced: {fenced}", flush=True)
    assert fenced.count_lost() == 0, f"acknowledged {sorted(fenced.acknowledged())}, stored {db.sql('SELECT balance FROM accounts')}"

    # The same worker must lose a deposit if the fence does nothing.
    for statement in EMPTY_FENCE[db.server.dialect]:
        db.sql(statement)
    unfenced = Run(db, directory, worker)
    unfenced.until(lambda: unfenced.count_lost() > 0)
    print(f"{db.server.kind}, {name}, unfenced: {unfenced}", flush=True)


def check_plain_sql(server: Server, takeovers: int) -> None:
    server.create_database("plain")
    server.install("plain")
    directory = server.directory / "plain"
    directory.mkdir()
    worker = [sys.executable, "-m", "fence.worker", server.kind, str(server.directory), str(server.port), "plain"]
    check_worker("plain", Database(server, "plain"), directory, worker, takeovers)


def check_program(server: Server, program: frameworks.Program, takeovers: int) -> None:
    project = frameworks.install(program, server)
    print(f"{server.kind}, {program.name}: installed", flush=True)
    if program.worker and server.kind != "sqlite":
        check_worker(program.name, Database(server, project.database), project.directory, project.command(program.worker), takeovers)


def main() -> None:
    parts = ["rules", "plain", *(program.name for program in frameworks.PROGRAMS)]
    parser = argparse.ArgumentParser(prog="tests/run faults/fence", description=__doc__)
    parser.add_argument("--takeovers", type=int, default=1_000, help="with plain SQL; a framework gets a tenth; 0 checks only the rules")
    parser.add_argument("--only", choices=parts, action="append", help="a part to run; can be repeated")
    parser.add_argument("kind", choices=databases.KINDS)
    args = parser.parse_args()
    parts = (args.only or parts) if args.takeovers else ["rules"]
    # The pooler listens only on a Unix socket.
    programs = [program for program in frameworks.PROGRAMS if program.name in parts and args.kind != "pgbouncer"]
    for prepare in {program.prepare for program in programs}:
        prepare()
    with tempfile.TemporaryDirectory() as directory, databases.start(args.kind, Path(directory)) as server:
        if "rules" in parts:
            rules.check(server)
        if "plain" in parts:
            check_plain_sql(server, args.takeovers)
        for program in programs:
            check_program(server, program, max(args.takeovers // 10, 1))


if __name__ == "__main__":
    main()
