"""Loopback addresses, and host names for them."""

from __future__ import annotations

import random
import shutil
import socket
from pathlib import Path

from launcher.processes import CommandError, output

from .checks import Skipped

_MOUNT = 'for file in "$0"/*; do [ ! -e "/etc/${file##*/}" ] || mount --bind "$file" "/etc/${file##*/}" || exit; done; exec "$@"'


def private_ips(count: int) -> list[str]:
    """Returns random loopback addresses, on which other programs do not compete for ports."""
    network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
    return [f"{network}.{host}" for host in range(1, count + 1)]


def free_port(ip: str) -> int:
    """The port is not reserved, so `ip` must be one of `private_ips`."""
    with socket.create_server((ip, 0)) as server:
        return int(server.getsockname()[1])


def write_hosts(directory: Path, names: dict[str, list[str]]) -> str:
    text = "".join(f"{ip} {name}\n" for name, ips in {"localhost": ["127.0.0.1"], **names}.items() for ip in ips)
    (directory / "hosts").write_text(text)
    return text


def silent_name_server(directory: Path) -> socket.socket:
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(((directory / "resolv.conf").read_text().split()[1], 53))
    return server


async def with_host_names(directory: Path, names: dict[str, list[str]]) -> list[str]:
    """Returns a command prefix that runs a program in its own mount namespace, where only these names resolve."""
    directory.mkdir()
    hosts = write_hosts(directory, names)
    (directory / "host.conf").write_text("multi on\n")
    (directory / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
    (directory / "resolv.conf").write_text(f"nameserver {private_ips(1)[0]}\noptions timeout:30\n")
    prefix = ["unshare", "--mount", "sh", "-c", _MOUNT, str(directory)]
    try:
        if shutil.which("unshare") and await output(*prefix, "cat", "/etc/hosts") == hosts:
            return prefix
    except CommandError:
        pass
    raise Skipped("/etc/hosts cannot be replaced in a mount namespace, which requires root")
