"""A Python wheel with the binary, for installation with pip."""

from __future__ import annotations

import base64
import hashlib
import io
import zipfile

from binary import Binary

# `leasehold` is somebody else's on PyPI.
PROJECT = "leasehold_cli"
REPOSITORY = "https://repository.invalid/owner/leasehold"
DESCRIPTION = f"""# Leasehold

[Leasehold]({REPOSITORY}) is a self-hosted distributed lock service. Use it when only one process at a time may run a job,
migrate a database or act as leader.

This package installs `leasehold`, a static binary for Linux that is both the server and the command line.
To lock from Python code, use [the client]({REPOSITORY}/tree/main/clients/python).

Start a single node with temporary data:

```sh
leasehold dev
```

In another terminal, run a command under a lock:

```sh
leasehold lock orders -- echo "holding the lock"
```

[The manual]({REPOSITORY}#manual) shows how to run a cluster.
"""


def build(binary: Binary) -> tuple[str, bytes]:
    """Name and content of the wheel. The binary needs no C library, so any Linux will do."""
    platforms = [f"manylinux2014_{binary.machine}", f"musllinux_1_1_{binary.machine}"]
    information = f"{PROJECT}-{binary.version}.dist-info"
    # The wheel contains no Python code, so it does not require the version that the client does.
    metadata = f"""Metadata-Version: 2.1
Name: {PROJECT.replace("_", "-")}
Version: {binary.version}
Summary: The command line and the server of Leasehold, a Raft-replicated lock service
License: Apache-2.0
Requires-Python: >=3.8
Project-URL: Repository, {REPOSITORY}
Description-Content-Type: text/markdown

{DESCRIPTION}"""
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    files = [
        (f"{PROJECT}-{binary.version}.data/scripts/leasehold", binary.path.read_bytes(), 0o755),
        (f"{information}/METADATA", metadata.encode(), 0o644),
        (f"{information}/WHEEL", f"Wheel-Version: 1.0\nGenerator: leasehold\nRoot-Is-Purelib: false\n{tags}".encode(), 0o644),
        *((file.path, file.content or b"", file.mode) for file in binary.licenses(f"{information}/licenses")),
    ]
    record = "".join(f"{path},sha256={digest(content)},{len(content)}\n" for path, content, _ in files)
    files.append((f"{information}/RECORD", f"{record}{information}/RECORD,,\n".encode(), 0o644))
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED, compresslevel=9) as archive:
        for path, content, mode in files:
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100000 | mode) << 16
            entry.compress_type = zipfile.ZIP_DEFLATED
            archive.writestr(entry, content)
    return f"{PROJECT}-{binary.version}-py3-none-{'.'.join(platforms)}.whl", buffer.getvalue()


def digest(content: bytes) -> str:
    """As RECORD wants it."""
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
