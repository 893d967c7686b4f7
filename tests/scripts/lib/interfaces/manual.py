"""Lists commands, flags, variables, settings and metrics from the reference pages, which `drift` compares with the code."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from .change import Change, missing
from .tools import ROOT

GENERATED = re.compile(r"<!-- generated: .*? -->(.*?)<!-- end -->", re.DOTALL)


def names(page: Path) -> Iterator[str]:
    for section in GENERATED.findall(page.read_text()):
        scope = page.stem
        for line in section.splitlines():
            if line.startswith("## "):
                scope = line.removeprefix("## ")
                yield scope
            # The last column of a table is the description.
            named = line.rsplit(" | ", 1)[0] if line.startswith("| ") else line if line.startswith("[Common options]") else ""
            for code in re.findall(r"`([^`]+)`", named):
                # Placeholders such as <FILE> are no part of the interface.
                yield from (f"{scope}: {word}" for word in re.findall(r"(?<![<\[\w-])-*[a-zA-Z][\w.-]*", code))


def item_of(line: str) -> str:
    """A flag follows its command. Any other scope is a page or a heading, which users do not write."""
    return line.replace(": ", " ") if line.startswith("leasehold ") else line.rpartition(": ")[2]


def compare(released: Path) -> list[Change]:
    pages = [f"docs/reference/{name}.md" for name in ("cli", "settings", "metrics", "limits")]
    return [change for page in pages for change in missing(set(names(released / page)), set(names(ROOT / page)), item_of)]
