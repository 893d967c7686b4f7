"""Loopback addresses, and host names for them."""

from __future__ import annotations

import random
import shutil
import socket
from pathlib import Path

from .checks import Skipped
from .processes import CommandError, output

_MOUNT = 'for file in "$0"/*; do [ ! -e "/etc/${file##*/}" ] || mount --bind "$file" "/etc/${file##*/}" || exit; done; exec "$@"'


def private_ips(count: int) -> list[str]:
    """Returns random loopback addresses, on which other programs do not compete for ports."""
    network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
    return [f"{network}.{host}" for host in range(1, count + 1)]


def free_port(ip: str) -> int:
    with socket.socket() as probe:
        probe.bind((ip, 0))
        return int(probe.getsockname()[1])


async def with_host_names(directory: Path, names: dict[str, list[str]]) -> list[str]:
    """Returns a command prefix that runs a program in its own mount namespace, where only these names resolve."""
    directory.mkdir()
    lines = [f"{ip} {name}\n" for name, ips in {"localhost": ["127.0.0.1"], **names}.items() for ip in ips]
    (directory / "hosts").write_text("".join(lines))
    (directory / "host.conf").write_text("multi on\n")
    (directory / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
    prefix = ["unshare", "--mount", "sh", "-c", _MOUNT, str(directory)]
    try:
        if shutil.which("unshare") and await output(*prefix, "cat", "/etc/hosts") == "".join(lines):
            return prefix
    except CommandError:
        pass
    raise Skipped("/etc/hosts cannot be replaced in a mount namespace, which requires root")
