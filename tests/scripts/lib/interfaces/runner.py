"""Compares the checkout with the commit that the file `released` names."""

from __future__ import annotations

import functools
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from . import ecosystems, fields, manual, rust, self_test, typescript
from .tools import ROOT, Skipped, run

# Each takes the checkout of the release, and returns the incompatible changes.
CHECKS: dict[str, Callable[[Path], list[str]]] = {
    "proto": ecosystems.compare_proto,
    "rust": rust.compare,
    "go": ecosystems.compare_go,
    "java": ecosystems.compare_java,
    "python": ecosystems.compare_python,
    "typescript": typescript.compare,
    "manual": manual.compare,
    "http": functools.partial(fields.compare_schema, fields.OPENAPI),
    "output": fields.compare_output,
    "chart": functools.partial(fields.compare_schema, fields.CHART_SCHEMA),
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


def main(names: list[str]) -> int:
    if unknown := set(names) - set(CHECKS):
        print(f"unknown interface {min(unknown)!r}: use {', '.join(CHECKS)}", file=sys.stderr)
        return 64
    commit = Path(__file__).with_name("released").read_text().strip()
    is_broken = False
    for name in names or CHECKS:
        try:
            if name in self_test.EXAMPLES:
                self_test.require_detection(name, CHECKS[name])
            changes = CHECKS[name](check_out(commit))
        except Skipped as reason:
            print(f"SKIPPED: the interface {name} is not compared: {reason}", flush=True)
            continue
        is_broken |= bool(changes)
        print(f"{name}: {'BROKEN since' if changes else 'compatible with'} {commit}", *changes, sep="\n  ", flush=True)
    if is_broken:
        print("Keep what was released, and add the new form beside it: see docs/development.md#a-released-interface")
    return int(is_broken)
