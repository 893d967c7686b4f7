"""Selects the cells, and runs their trials concurrently."""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import os
import shutil
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

from launcher.hosts import ISOLATED
from launcher.processes import output

from . import trial
from .faults import FAULTS
from .report import CellResult, table
from .systems import SYSTEMS, TTL_S

CELLS = [f"{name}/{role}" for name, fault in FAULTS.items() for role in fault.roles]
# The start of a cluster is a burst of CPU load, and simultaneous starts could cause elections in other trials.
START_INTERVAL_S = 1.5
# One per position, and as many again for a stop that only some trials approve.
TRIALS_MAX = 6


class Runner:
    def __init__(self, arguments: argparse.Namespace, logs: Path) -> None:
        self._jobs, self._starting = asyncio.Semaphore(arguments.jobs), asyncio.Lock()
        self._arguments, self._logs = arguments, logs

    async def run_cell(self, system: str, cell: str) -> CellResult:
        logs = self._logs / system / cell
        result, arguments = CellResult(), self._arguments
        for number in range(1, TRIALS_MAX + 1):
            directory = logs / f"trial-{number}"
            directory.mkdir(parents=True)
            plan = trial.Plan(
                system, cell, arguments.nodes, arguments.dead_follower, arguments.seconds, str(directory), result.checked_stops()
            )
            outcome = await self._run_trial(plan)
            if outcome is None:
                result.error = (directory / "trial.log").read_text().strip().rpartition("\n")[2] or "the trial was killed"
                break
            result.trials.append(outcome)
            if not result.unchecked_stops():
                break
        print(f"{system} {cell}: {'; '.join(result.failures()) or 'ok'}", file=sys.stderr)
        return result

    async def _run_trial(self, plan: trial.Plan) -> trial.Outcome | None:
        async with self._jobs:
            async with self._starting:
                await asyncio.sleep(START_INTERVAL_S)
            command = [*ISOLATED, sys.executable, sys.argv[0], "--trial", json.dumps(asdict(plan))]
            pipe = asyncio.subprocess.PIPE
            with Path(plan.logs, "trial.log").open("wb") as log:
                # In its own session, so that Ctrl-C does not interrupt its cleanup.
                process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, stderr=log, start_new_session=True)
            assert process.stdin and process.stdout
            try:
                printed = await process.stdout.read()
            finally:
                process.stdin.close()
                await process.wait()
        return trial.Outcome(**json.loads(printed)) if process.returncode == 0 else None


def main(description: str) -> int:
    if sys.argv[1:2] == ["--trial"]:
        asyncio.run(_trial_main(trial.Plan(**json.loads(sys.argv[2]))))
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter, usage=argparse.SUPPRESS)
    parser.add_argument("cells", nargs="*", metavar="CELL", help=f"the faults are {', '.join(FAULTS)} (default: all)")
    parser.add_argument("--nodes", type=int, choices=[3, 5], default=3, help="(default: 3)")
    parser.add_argument("--dead-follower", action="store_true", help="kill one other follower before the fault; needs --nodes 5")
    parser.add_argument("--system", choices=[*SYSTEMS, "both"], default="leasehold", help="(default: leasehold)")
    parser.add_argument("--jobs", type=int, default=7, metavar="N", help="concurrent clusters (default: 7)")
    parser.add_argument("--seconds", type=float, default=15, metavar="N", help="how long to observe a fault (default: 15)")
    parser.add_argument(
        "--logs", type=Path, metavar="DIR", help="keep all logs in this new directory (default: only those of failed cells)"
    )
    arguments = parser.parse_args()
    for name in arguments.cells:
        if not any(_selects(name, cell) for cell in CELLS):
            parser.error(f'unknown cell "{name}": --help lists the faults')
    if arguments.jobs < 1 or arguments.seconds <= TTL_S:
        parser.error(f"--jobs must be at least 1, and --seconds must exceed the TTL of {TTL_S} s")
    if arguments.dead_follower and arguments.nodes < 5:
        parser.error("three nodes tolerate only one failure: pass --nodes 5 with --dead-follower")
    if arguments.logs and arguments.logs.exists():
        parser.error(f'"{arguments.logs}" exists: pass a new directory to --logs')
    if os.geteuid() != 0:
        parser.error("namespaces and loop devices need root: run this with sudo")
    systems = list(SYSTEMS) if arguments.system == "both" else [arguments.system]
    for system in systems:
        if not shutil.which(SYSTEMS[system].binary):
            parser.error(f'cannot run "{SYSTEMS[system].binary}": set {system.upper()}_BIN')
    cells = [cell for cell in CELLS if not arguments.cells or any(_selects(name, cell) for name in arguments.cells)]
    try:
        return asyncio.run(_run_matrix(systems, cells, arguments))
    except KeyboardInterrupt:
        return 130


async def _trial_main(plan: trial.Plan) -> None:
    """Exits without shutting down the event loop: the kernel ends all child processes with the PID namespace."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    try:
        print(json.dumps(asdict(await trial.run(plan))), flush=True)
    except (Exception, asyncio.CancelledError):
        logging.exception("the trial did not finish")
        os._exit(1)
    os._exit(0)


def _selects(name: str, cell: str) -> bool:
    return name in (cell, *cell.split("/"))


async def _run_matrix(systems: list[str], cells: list[str], arguments: argparse.Namespace) -> int:
    logs = arguments.logs or Path(tempfile.mkdtemp(prefix="persistent-faults-"))
    runner = Runner(arguments, logs)
    results = {}
    for system in systems:
        print((await output(SYSTEMS[system].binary, "--version")).splitlines()[0], file=sys.stderr)
        for cell, result in zip(cells, await asyncio.gather(*(runner.run_cell(system, cell) for cell in cells))):
            results[system, cell] = result
            if not arguments.logs and not result.failures():
                shutil.rmtree(logs / system / cell)
    print(table(systems, cells, results))
    if any(logs.rglob("*.log")):
        print(f"logs: {logs}", file=sys.stderr)
    else:
        shutil.rmtree(logs)
    return int(any(result.error or (system == "leasehold" and result.failures()) for (system, _), result in results.items()))
