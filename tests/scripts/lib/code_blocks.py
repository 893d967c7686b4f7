"""Extracts the fenced code blocks of a Markdown page, so that scripts can run them verbatim."""

from __future__ import annotations

import re
from typing import NamedTuple


class CodeBlock(NamedTuple):
    language: str
    text: str


def section(page: str, heading: str) -> str:
    """Returns the text between this second-level heading and the next one."""
    return page.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def code_blocks(page: str) -> list[CodeBlock]:
    return [CodeBlock(*found) for found in re.findall(r"^```(\w*)[^\n]*\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)]


def code_in(page: str, language: str) -> list[str]:
    """Returns the text of each block in this language."""
    return [block.text for block in code_blocks(page) if block.language == language]
