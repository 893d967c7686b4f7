"""The command line: selects scenarios, runs them concurrently, and reports."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import fnmatch
import os
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from pathlib import Path

from launcher import processes
from launcher.processes import CommandError

from . import checks
from .build import ROOT, TOOLCHAINS
from .checks import Failure, Hang, Skipped
from .selection import select_languages
from .suite import Options, Suite
from .trial import ALL_APIS, MIXED, Scenario, Trial


def main(scenarios: Sequence[Scenario]) -> int:
    def path(text: str) -> Path:
        if not Path(text).exists():
            raise argparse.ArgumentTypeError(f"{text!r} does not exist")
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description="Tests the transports of the clients against the server in LEASEHOLD_BIN.")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument("--languages", default=",".join(ALL_APIS), help="default: %(default)s")
    parser.add_argument("--scenarios", help="names or patterns, comma-separated (default: all that are not optional)")
    parser.add_argument("--changed", metavar="LANGUAGES", help="those that run every scenario beyond the contract (default: all)")
    parser.add_argument("--checkout", type=path, default=ROOT, help="the checkout whose clients are built (default: this one)")
    parser.add_argument("--rust-driver", type=path, help="the Rust driver; without it, Rust is skipped")
    parser.add_argument("--released-server", type=path, metavar="FILE", help="the binary for the scenario released-server; may be .xz")
    parser.add_argument("--released-clients", metavar="COMMIT", help="the commit for the scenario released-clients")
    parser.add_argument("--verbose", action="store_true", help="also list the scenarios that pass")
    parser.add_argument("--jobs", type=int, default=10, help="scenarios that run at once (default: %(default)s)")
    parser.add_argument(
        "--deadline", type=float, default=processes.DEADLINE_S, help="seconds until a step counts as hung (default: %(default)s)"
    )
    given = parser.parse_args()
    if given.list:
        for scenario in scenarios:
            print(f"{scenario.name:34}{'optional' if scenario.optional else '':10}{' '.join(scenario.languages)}")
        return 0

    languages = list(dict.fromkeys(given.languages.split(",")))
    changed = languages if given.changed is None else [name for name in given.changed.split(",") if name]
    if unknown := {*languages, *changed} - set(ALL_APIS):
        parser.error(f"unknown language {unknown.pop()!r}: choose from {', '.join(ALL_APIS)}")
    names = {scenario.name for scenario in scenarios if not scenario.optional and not given.scenarios}
    for pattern in given.scenarios.split(",") if given.scenarios else []:
        if not (matches := fnmatch.filter([scenario.name for scenario in scenarios], pattern)):
            parser.error(f"no scenario matches {pattern!r}: see --list")
        names.update(matches)
    names.update(name for name in ("released-server", "released-clients") if getattr(given, name.replace("-", "_")))
    binary = Path(os.environ.get("LEASEHOLD_BIN") or os.environ.get("BIN") or ROOT / "target/debug/leasehold").resolve()
    if not binary.is_file():
        parser.error(f"the server {str(binary)!r} does not exist: run `cargo build`, or set LEASEHOLD_BIN")
    if given.jobs < 1:
        parser.error("--jobs must be at least 1")
    processes.DEADLINE_S = given.deadline
    options = Options(binary, given.checkout, given.rust_driver, given.released_server, given.released_clients, given.verbose)
    try:
        return asyncio.run(_run(options, [scenario for scenario in scenarios if scenario.name in names], languages, changed, given.jobs))
    except (KeyboardInterrupt, asyncio.CancelledError):
        return 130


async def _run(options: Options, scenarios: list[Scenario], languages: list[str], changed: list[str], jobs: int) -> int:
    start, task = time.monotonic(), asyncio.current_task()
    assert task
    # The nodes of a local cluster have their own sessions, so only the cleanup ends them.
    for ending in signal.SIGTERM, signal.SIGHUP:
        asyncio.get_running_loop().add_signal_handler(ending, task.cancel)
    async with contextlib.AsyncExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="leasehold-transport-")))
        runner = Runner(Suite(options, directory, cleanup))
        built = dict(zip(languages, await asyncio.gather(*map(runner.build, languages))))
        runner.suite.languages = [name for name in languages if built[name]]
        # One language after another: that mixes scenarios that wait with those that compute, and spreads TLS handshakes over time.
        names = [*MIXED, *runner.suite.languages] if runner.suite.languages else []
        if unchanged := [name for name in languages if name not in changed]:
            print(f"unchanged, so each scenario beyond the contract runs in one of them at most: {', '.join(unchanged)}", flush=True)
        trials = [(scenario, name) for name in names for scenario in scenarios if name in select_languages(scenario, names, changed)]
        await runner.run_all([trial for trial in trials if not trial[0].runs_alone(trial[1])], jobs)
        await runner.run_all([trial for trial in trials if trial[0].runs_alone(trial[1])], 1)
    print(f"{runner.passed} passed, {len(runner.failed)} failed, {runner.skipped} skipped in {time.monotonic() - start:.0f} s")
    if runner.failed:
        print("failed:", ", ".join(runner.failed))
    return 1 if runner.failed else 0


class Runner:
    def __init__(self, suite: Suite) -> None:
        self.suite = suite
        self.passed, self.skipped = 0, 0
        self.failed: list[str] = []

    def _skip(self, name: str, why: object) -> None:
        self.skipped += 1
        print(f"SKIPPED: transport suite, {name}: {why}", file=sys.stderr, flush=True)

    def _fail(self, name: str, why: object, transcript: Sequence[str] = ()) -> None:
        self.failed.append(name)
        print(f"FAILED  {name}: {why}", *(f"    {line[:300]}" for line in transcript[-20:]), sep="\n", flush=True)

    async def build(self, language: str) -> bool:
        try:
            await self.suite.command(language)
            return True
        except Skipped as why:
            required = os.environ.get("LEASEHOLD_CLIENTS_REQUIRED", "")
            if language in TOOLCHAINS and (required == "1" or TOOLCHAINS[language] in required.split()):
                self._fail(language, f"{why}, and LEASEHOLD_CLIENTS_REQUIRED is {required!r}")
            else:
                self._skip(language, why)
        except CommandError as error:
            self._fail(language, error)
        return False

    async def run_all(self, trials: list[tuple[Scenario, str]], jobs: int) -> None:
        slots = asyncio.Semaphore(jobs)

        async def run(trial: tuple[Scenario, str]) -> None:
            async with slots:
                await self._run(*trial)

        await asyncio.gather(*map(run, trials))

    async def _run(self, scenario: Scenario, language: str) -> None:
        name, start = f"{language} {scenario.name}", time.monotonic()
        async with contextlib.AsyncExitStack() as cleanup:
            trial = Trial(self.suite, language, cleanup)
            try:
                await scenario.run(trial)
                violations = [violation for proxy in trial.proxies for violation in proxy.violations]
                checks.require(not violations, ", ".join(violations[:3]))
            except Skipped as why:
                self._skip(name, why)
            except (Failure, Hang, CommandError) as problem:
                trial.step("failed")
                self._fail(name, problem, [*trial.transcript.lines, *(line for proxy in trial.proxies for line in proxy.violations[:3])])
            except Exception:
                trial.step("failed")
                self._fail(name, traceback.format_exc(), trial.transcript.lines)
            else:
                self.passed += 1
                if trial.report or self.suite.options.verbose:
                    print(f"ok      {name} ({time.monotonic() - start:.1f} s) {trial.report}".rstrip(), flush=True)
                for part in trial.skipped_parts:
                    self._skip(name, part)
