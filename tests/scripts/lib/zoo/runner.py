"""Runs each program in both forms, and prints how often `leasehold chaos` was right."""

from __future__ import annotations

import argparse
import json
import shlex
import shutil
import statistics
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from . import chaos

PROGRAMS = {path.stem: path for path in sorted(Path(__file__).with_name("programs").glob("*.*")) if path.stem != "ledger"}
LEDGER = str(Path(__file__).with_name("programs") / "ledger.py")
BROKEN_SEEDS, CAUGHT_MIN, CORRECT_SEEDS = 10, 9, 3
# Faults rarely hit the job of these programs, so their broken forms only have to be kept from passing.
IDLE_LEADERS = ("scheduled_leader", "resigning_leader")


def run(name: str, form: str, seed: int) -> dict[str, Any]:
    directory = chaos.ROOT / f"target/zoo/{name}-{form}-{seed}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    subprocess.run([sys.executable, LEDGER, "create"], cwd=directory, env=chaos.ENVIRONMENT, check=True)
    flags = ["--duration=20s", f"--seed={seed}", f"--copies={1 if name == 'prefork_workers' else 3}"]
    program = [sys.executable if PROGRAMS[name].suffix == ".py" else "sh", str(PROGRAMS[name]), form]
    report, progress = chaos.start(directory, [*flags, "--check", shlex.join([sys.executable, LEDGER])], program).communicate()
    (directory / "report.json").write_text(report)
    (directory / "progress.txt").write_text(progress)
    result: dict[str, Any] = json.loads(report)
    if not (is_caught(name, result) if form == "broken" else result.get("result") == "passed"):
        print(f"{directory}: {result.get('reason', result)}", file=sys.stderr)
    return result


def is_caught(name: str, report: dict[str, Any]) -> bool:
    """Returns whether the run failed for the program's own bug, rather than, say, a check that crashed."""
    if name in IDLE_LEADERS and report.get("result") == "inconclusive":
        return "may have been idle" in " ".join(report["advice"])
    evidence = report.get("reason", "") if name == "lock_order" else " ".join((report.get("check") or {}).get("output", []))
    return report.get("result") == "failed" and ("a deadlock" if name == "lock_order" else "deposits lost") in evidence


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/run faults/zoo", description=__doc__)
    parser.add_argument("--jobs", type=int, default=3, help="runs at the same time")
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("names", nargs="*", metavar="PROGRAM", help=", ".join(PROGRAMS))
    args = parser.parse_args()
    for name in set(args.names) - set(PROGRAMS):
        parser.error(f"unknown program {name!r}")
    print("| Program | Broken: caught | Correct: passed | Takeovers per run |\n| --- | --- | --- | --- |")
    # Without its bytecode, redis-py can take a third of a run to start.
    subprocess.run([sys.executable, "-c", "import leasehold_client, redis"], env=chaos.ENVIRONMENT, check=True)
    is_ok = True
    with ThreadPoolExecutor(args.jobs) as pool:
        forms = [("broken", BROKEN_SEEDS), ("correct", CORRECT_SEEDS)]
        runs = {
            name: [[pool.submit(run, name, form, args.first_seed + index) for index in range(count)] for form, count in forms]
            for name in args.names or PROGRAMS
        }
        for name, (broken, correct) in runs.items():
            caught = sum(is_caught(name, each.result()) for each in broken)
            passed = sum(each.result().get("result") == "passed" for each in correct)
            takeovers = statistics.median(sum(group["takeovers"] for group in each.result().get("groups", [])) for each in correct)
            title = PROGRAMS[name].read_text().partition("\n")[0].strip('"# .')
            print(f"| {title} | {caught} of {len(broken)} | {passed} of {len(correct)} | {takeovers} |", flush=True)
            is_ok &= caught >= CAUGHT_MIN and passed == len(correct)
            is_ok &= name not in IDLE_LEADERS or all(each.result().get("result") != "passed" for each in broken)
    return int(not is_ok)


if __name__ == "__main__":
    sys.exit(main())
