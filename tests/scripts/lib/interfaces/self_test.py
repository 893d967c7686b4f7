"""Shows before each run that the comparisons can fail, and that only the right row of the changelog lets a change pass."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from . import changelog, rust
from .change import Change
from .examples import EXAMPLES

HEADER = "| What changed | Why it is a gain | The step to take |\n| --- | --- | --- |\n"
RELEASED = "# Changelog\n\n## 1.0.0\n\n"
ROW = "| Java's `acquireAsync` is removed. | Safer | Use `callAsync`. |"
LISTED, ADD, COMPLETE = "", "add the row: | Java: `LockRequest.acquireAsync` ", "give the gain and the step"


def unreleased(rows: str) -> str:
    return f"## Unreleased\n\n{HEADER}{rows}\n\n{RELEASED}"


# A changelog, and how the message for the removal of Java's `LockRequest.acquireAsync` starts.
CHANGELOGS = [
    (unreleased(ROW), LISTED),
    (unreleased(ROW).replace("Unreleased", "1.1.0"), LISTED),
    (unreleased("| In Java, `a \\| b` and `LockRequest.acquireAsync(x)` are removed. | Safer | Use `callAsync`. |"), LISTED),
    (unreleased(f"| Java's `acquireAsync` | | |\n{ROW}"), LISTED),
    (unreleased(ROW.replace("Use `callAsync`.", "")), COMPLETE),
    (unreleased(ROW.replace("Use `callAsync`.", "-")), COMPLETE),
    (unreleased(ROW.replace(" Use `callAsync`. |", "")), COMPLETE),
    (unreleased(ROW.replace("Safer", "")), COMPLETE),
    (RELEASED, ADD),
    (f"## Unreleased\n\n{RELEASED}{HEADER}{ROW}\n", ADD),
    (unreleased(ROW).replace("The step to take", "Since"), ADD),
    (unreleased(ROW.replace("Java", "JavaScript")), ADD),
    (unreleased(ROW.replace("`acquireAsync`", "acquireAsync")), ADD),
    (unreleased(ROW.replace("acquireAsync", "Async")), ADD),
    (unreleased(ROW.replace("acquireAsync", "LockRequest")), ADD),
    (unreleased(ROW.replace("acquireAsync", "Session.acquireAsync")), ADD),
    (unreleased(ROW.replace("acquireAsync", "()")), ADD),
    (unreleased("| Java's `tryAcquire` is removed. | `acquireAsync` is safer. | Use `acquireAsync`. |"), ADD),
]


def problem(text: str, interface: str, change: Change) -> str:
    return changelog.problem(list(changelog.rows_since(RELEASED, text)), interface, change) or LISTED


def require_rule() -> None:
    for text, expected in CHANGELOGS:
        found = problem(text, "Java", Change("LockRequest.acquireAsync", "removed"))
        if bool(found) != bool(expected) or not found.startswith(expected):
            raise RuntimeError(f"expected {expected!r}, but got {found!r} for this changelog:\n{text}")


def require_detection(name: str, interface: str, compare: Callable[[Path], list[Change]]) -> None:
    module, files, expected = EXAMPLES[name]
    with tempfile.TemporaryDirectory() as directory:
        for version in "before", "after":
            for file, text in files.items():
                path = Path(directory, version, file)
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text.replace("before", version))
        no_dependencies = patch.object(rust, "dependency_flags", return_value=dict.fromkeys(rust.CRATES, []))
        with patch.object(module, "ROOT", Path(directory, "after")), no_dependencies:
            changes = compare(Path(directory, "before"))
    if {change.item for change in changes} != expected:
        raise RuntimeError(f"the comparison {name!r} must report {sorted(expected)} in its example, but reported {changes}")
    for change in changes:
        row = problem(RELEASED, interface, change).removeprefix("add the row: ")
        if not row or problem(unreleased(row), interface, change):
            raise RuntimeError(f"{change} must fail, and then pass with the row from its message, which is {row!r}")
