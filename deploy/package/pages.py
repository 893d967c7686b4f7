"""Collects the manual and the files that it links to, so that its links work without the repository."""

from __future__ import annotations

import os
import re
from pathlib import Path

from binary import ROOT
from files import File

# The anchor is no part of the path. A link with a colon leads to another machine.
LINK = re.compile(r"\]\(([^)#:]+)[)#]")


def pages(folder: str) -> list[File]:
    """README.md, all that it links to, and the files for monitoring and Kubernetes, at the same paths below `folder`."""
    found: set[Path] = set()
    left = [ROOT / "README.md", ROOT / "deploy/monitoring", ROOT / "deploy/kubernetes"]
    while left:
        path = left.pop()
        if path.is_dir():
            left += path.iterdir()
        elif path not in found and path.suffix != ".pyc":
            found.add(path)
            if path.suffix == ".md":
                linked = (Path(path.parent, link).resolve() for link in LINK.findall(path.read_text()))
                # The releases are beside the repository.
                left += (target for target in linked if target.exists() and ROOT in target.parents)
    mode = {True: 0o755, False: 0o644}
    return [File(f"{folder}/{path.relative_to(ROOT)}", path.read_bytes(), mode[os.access(path, os.X_OK)]) for path in sorted(found)]
