"""Decides which incompatible changes the changelog lists.

A change is listed if a row of the table of breaks names its interface and its item in the first column, and gives a
gain and a step. The item is in backticks, and may omit what precedes its own name: `acquireAsync` and
`LockRequest.acquireAsync()` name the same method. The name of a type does not stand for its members.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from .change import Change, words

SECTION = re.compile(r"^## (\S+).*\n((?:(?!## ).*\n)*)", re.MULTILINE)
# The heading of the last column has the word "step". The group holds the rows.
TABLE = re.compile(r"^\|.*\|[^|\n]*\b[Ss]tep\b[^|\n]*\| *\n\|[-:| ]+\n((?:\|.*\n)*)", re.MULTILINE)


class Row(NamedTuple):
    what: str
    gain: str
    step: str

    def names(self, interface: str, item: str) -> bool:
        if interface and not re.search(rf"\b{interface}\b", self.what):
            return False
        # Arguments and placeholders are no part of a name.
        written = (words(re.sub(r"\(.*\)|<.*>", "", code)) for code in re.findall(r"`([^`]+)`", self.what))
        return any(name and words(item)[-len(name) :] == name for name in written)

    def is_complete(self) -> bool:
        return bool(re.search(r"\w", self.gain) and re.search(r"\w", self.step))


def rows_since(released: str, current: str) -> Iterator[Row]:
    """Reads the sections that the release's changelog lacks, because "Unreleased" is renamed before the next release is tagged."""
    released_headings = {heading for heading, _ in SECTION.findall(released)}
    for heading, section in SECTION.findall(current + "\n"):
        if heading not in released_headings:
            for line in "".join(TABLE.findall(section)).splitlines():
                cells = [*re.split(r"(?<!\\)\|", line), "", ""]
                yield Row(*cells[1:4])


def problem(rows: list[Row], interface: str, change: Change) -> str | None:
    """Returns what the changelog lacks for this change, or None if it is listed. An empty `interface` need not be named."""
    naming = [row for row in rows if row.names(interface, change.item)]
    if any(row.is_complete() for row in naming):
        return None
    if naming:
        return f'give the gain and the step in the row "{naming[0].what.strip()}"'
    subject = f"{interface}: `{change.item}`" if interface else f"`{change.item}`"
    return f"add the row: | {subject} WHAT CHANGED, AND HOW YOU NOTICE IT | WHY IT IS A GAIN | THE STEP TO TAKE |"
