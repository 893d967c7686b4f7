"""Compares the checkout with the commit that the file `released` names."""

from __future__ import annotations

import functools
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from . import changelog, ecosystems, fields, manual, rust, self_test, typescript
from .change import Change
from .tools import ROOT, Skipped, run

# The word by which a row of the changelog names the interface, and the comparison, which takes the checkout of the release.
# The names of commands, flags, settings and metrics need no such word.
CHECKS: dict[str, tuple[str, Callable[[Path], list[Change]]]] = {
    "proto": ("gRPC", ecosystems.compare_proto),
    "rust": ("Rust", rust.compare),
    "go": ("Go", ecosystems.compare_go),
    "java": ("Java", ecosystems.compare_java),
    "python": ("Python", ecosystems.compare_python),
    "typescript": ("TypeScript", typescript.compare),
    "manual": ("", manual.compare),
    "http": ("HTTP", functools.partial(fields.compare_schema, fields.OPENAPI)),
    "output": ("JSON", fields.compare_output),
    "chart": ("Helm", functools.partial(fields.compare_schema, fields.CHART_SCHEMA)),
}


def check_out(commit: str) -> Path:
    """The path is fixed, so that Go reuses what it has built."""
    checkout = ROOT / "target/interfaces" / commit
    if not checkout.exists():
        partial = checkout.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        try:
            run("git", "archive", "--output", partial / "sources.tar", commit)
        except RuntimeError as error:
            raise Skipped(f"this clone lacks the released commit {commit} (`git fetch --unshallow`)") from error
        run("tar", "--extract", "--no-same-owner", "--file", "sources.tar", cwd=partial)
        (partial / "sources.tar").unlink()
        partial.rename(checkout)
    return checkout


def check(name: str, commit: str) -> bool:
    """Prints the incompatible changes of one interface. Returns whether the changelog lists them all."""
    interface, compare = CHECKS[name]
    self_test.require_detection(name, interface, compare)
    released = check_out(commit)
    rows = list(changelog.rows_since(*((checkout / "CHANGELOG.md").read_text(encoding="utf-8") for checkout in (released, ROOT))))
    problems = {change: changelog.problem(rows, interface, change) for change in compare(released)}
    is_broken = any(problems.values())
    print(f"{name}: {'BROKEN since' if is_broken else 'only listed breaks since' if problems else 'compatible with'} {commit}")
    for change, problem in problems.items():
        print(f"  {change.description}\n    {problem or 'listed in the changelog'}")
    sys.stdout.flush()
    return not is_broken


def main(names: list[str]) -> int:
    if unknown := set(names) - set(CHECKS):
        print(f"unknown interface {min(unknown)!r}: use {', '.join(CHECKS)}", file=sys.stderr)
        return 64
    commit = Path(__file__).with_name("released").read_text().strip()
    self_test.require_rule()
    is_broken = False
    for name in names or CHECKS:
        try:
            is_broken |= not check(name, commit)
        except Skipped as reason:
            print(f"SKIPPED: the interface {name} is not compared: {reason}", flush=True)
    if is_broken:
        print('Undo each break or, if users gain from it, list it in the table under "Unreleased" in CHANGELOG.md.')
        print("See docs/development.md#a-released-interface")
    return int(is_broken)
