"""Checks the fence's rules on a real database, and then runs a worker with and without it under `leasehold chaos`."""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
from pathlib import Path

from zoo import chaos

from . import databases
from .databases import Database
from .rules import RULES

UNFENCED_TAKEOVERS = 50


def count_losses(db: Database, form: str, takeovers: int) -> tuple[int, int]:
    """Returns the number of deposits, and how many of them were lost."""
    db.sql("UPDATE account SET balance = 0, deposits = 0")
    program = [sys.executable, "-m", "fence.worker", db.kind, str(db.directory), form]
    process = chaos.start(db.directory, ["--duration=15m", "--faults=force-release"], program)
    assert process.stderr
    for line in process.stderr:
        if (progress := re.search(r"(\d+) takeovers", line)) and int(progress[1]) >= takeovers:
            process.terminate()
            break
    [group] = json.loads(process.communicate()[0])["groups"]
    deposits, lost = db.sql("SELECT deposits FROM account"), db.sql("SELECT deposits - balance FROM account")
    print(f"{db.kind}, {form}: {group['stale_holders']} takeovers, {lost} of {deposits} deposits lost", flush=True)
    assert group["stale_holders"] >= takeovers, group
    return deposits, lost


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/run faults/fence", description=__doc__)
    parser.add_argument("--takeovers", type=int, default=1_000, help="0 checks only the rules")
    parser.add_argument("kind", choices=databases.KINDS)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, databases.start(args.kind, Path(directory)):
        db, other = (Database(args.kind, Path(directory)) for _ in range(2))
        print(args.kind, db.sql("SELECT sqlite_version()" if args.kind == "sqlite" else "SELECT version()"))
        for rule in RULES:
            print(rule.__name__, flush=True)
            rule(db, other)
        if args.takeovers:
            db.sql("CREATE TABLE account (balance INT, deposits INT)")
            db.sql("INSERT INTO account VALUES (0, 0)")
            assert count_losses(db, "unfenced", UNFENCED_TAKEOVERS)[1] > 0, "the worker needs no fence"
            deposits, lost = count_losses(db, "fenced", args.takeovers)
            assert lost == 0 and deposits >= args.takeovers // 2


if __name__ == "__main__":
    main()
