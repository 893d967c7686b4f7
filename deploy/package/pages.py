"""Collects the manual, the files that it links to and those for operators, for use without the repository."""

from __future__ import annotations

import os
import re
from pathlib import Path

from binary import ROOT
from files import File

# The anchor is no part of the path. A link with a colon leads to another machine.
LINK = re.compile(r"\[(?P<text>(?:[^\[\]]|\[[^\]]*\])*)\]\((?P<path>[^)#:]+)(?:#[^)]*)?\)")
FOR_OPERATORS = [ROOT / "deploy" / name for name in ("fence", "kubernetes", "local", "monitoring")]
# Tests, their inputs, and build output.
OMITTED = re.compile(r"(^|/)(tests|ci|\.github|target|node_modules|__pycache__)(/|$)|[-_]test\.\w+$")


def is_packaged(path: Path) -> bool:
    return path.exists() and ROOT in path.parents and not OMITTED.search(path.relative_to(ROOT).as_posix())


def target_of(page: Path, link: re.Match[str]) -> Path:
    return Path(page.parent, link["path"]).resolve()


def content_of(path: Path) -> bytes:
    """The file as it is packaged. In a page, a link to an omitted file becomes plain text."""
    if path.suffix != ".md":
        return path.read_bytes()

    def unlinked(link: re.Match[str]) -> str:
        target = target_of(path, link)
        return link["text"] if target.exists() and not is_packaged(target) else link[0]

    return LINK.sub(unlinked, path.read_text(encoding="utf-8")).encode()


def collect(start: list[Path], directory: str) -> list[File]:
    """The files in `start` and all that they link to, at the same paths below `directory`."""
    found: set[Path] = set()
    left = list(start)
    while left:
        path = left.pop()
        if path in found or not is_packaged(path):
            continue
        if path.is_dir():
            left += path.iterdir()
            continue
        found.add(path)
        if path.suffix == ".md":
            left += (target_of(path, link) for link in LINK.finditer(path.read_text(encoding="utf-8")))
    modes = {path: 0o755 if os.access(path, os.X_OK) else 0o644 for path in sorted(found)}
    return [File(f"{directory}/{path.relative_to(ROOT)}", content_of(path), mode) for path, mode in modes.items()]


def operator_files(directory: str) -> list[File]:
    """The fence, the local scripts, and the files for monitoring and Kubernetes."""
    return collect(FOR_OPERATORS, directory)


def pages(directory: str) -> list[File]:
    """README.md, all that it links to, and the files for operators."""
    return collect([ROOT / "README.md", *FOR_OPERATORS], directory)
