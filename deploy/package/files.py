"""The files of a package, and reproducible tar archives of them."""

from __future__ import annotations

import gzip
import io
import os
import tarfile
from dataclasses import dataclass
from pathlib import Path

EPOCH = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))


@dataclass(frozen=True)
class File:
    """A file or, without content, a directory. `owner` is a numeric user; the group is 0."""

    path: str
    content: bytes | None
    mode: int = 0o644
    owner: int = 0


def with_folders(files: list[File]) -> list[File]:
    """The same files, each after its parent directories."""
    all_files = {file.path: file for file in files}
    for file in files:
        parent = Path(file.path).parent
        while str(parent) != ".":
            all_files.setdefault(str(parent), File(str(parent), None, 0o755))
            parent = parent.parent
    return [all_files[path] for path in sorted(all_files)]


def tar(files: list[File], prefix: str = "") -> bytes:
    """An archive of these files and their parent directories."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for file in with_folders(files):
            entry = tarfile.TarInfo(prefix + file.path)
            entry.mode, entry.uid, entry.gid, entry.mtime = file.mode, file.owner, 0, EPOCH
            if file.content is None:
                entry.type = tarfile.DIRTYPE
                archive.addfile(entry)
            else:
                entry.size = len(file.content)
                archive.addfile(entry, io.BytesIO(file.content))
    return buffer.getvalue()


def gzipped(content: bytes) -> bytes:
    """Compressed, without the name and the time of a file."""
    return gzip.compress(content, 9, mtime=0)
