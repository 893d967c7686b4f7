"""Simulated hosts on one network, which tests/scripts/lib/namespaces creates, and their firewalls. Needs root."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from .cluster import Node
from .processes import Word, output

SCRIPT = str(Path(__file__).resolve().parents[1] / "namespaces")
# A command prefix. All processes, hosts and mounts of the command end with it.
ISOLATED = [SCRIPT, "run"]
# A file system in memory that ends with the namespaces.
SCRATCH = Path("/run")


def require_isolated() -> None:
    """Call this before a change to the network or the mounts."""
    subprocess.run([SCRIPT, "check"], check=True)


def isolate() -> None:
    """Starts this script again in new namespaces. Returns only if it is already there."""
    if subprocess.run([SCRIPT, "check"], capture_output=True, check=False).returncode != 0:
        os.execv(SCRIPT, [*ISOLATED, sys.executable, *sys.argv])


def why_unsupported() -> str:
    """Returns the reason why this machine cannot simulate hosts, or nothing if it can."""
    # Not through the script, whose own failure must not pass as a skipped test.
    probe = "unshare --mount --net --pid --fork ip link add bridge type bridge"
    tried = subprocess.run(["sh", "-c", probe], capture_output=True, text=True, check=False)
    return (tried.stderr.strip() or "unknown reason") if tried.returncode != 0 else ""


def address_of(number: int) -> str:
    return f"10.0.0.{number}"


def add_host(name: str, address: str) -> list[str]:
    """Returns a command prefix that runs a program on the new host."""
    subprocess.run([SCRIPT, "add", name, address], check=True)
    return ["nsenter", f"--net=/run/netns/{name}"]


def remove_host(name: str) -> None:
    subprocess.run([SCRIPT, "remove", name], check=True)


async def drop_packets(
    node: Node, others: Sequence[Node], cleanup: contextlib.AsyncExitStack, inbound: str, outbound: str
) -> list[Sequence[Word]]:
    """Drops the node's packets that match these nftables expressions. Returns the hosts that have a rule, for `has_dropped`.

    Each rule is on the receiving side of a link, because the kernel reports a local drop to the sender's TCP. The receivers
    of the node's packets are `others` and this script.
    """
    require_isolated()
    receivers: list[Sequence[Word]] = [(), *(other.enter_network for other in others)]
    rules = [(node.enter_network, inbound)] if inbound else []
    rules += [(enter, f"ip saddr {node.peer.ip} {outbound}") for enter in receivers if outbound]
    for enter, match in rules:
        chain = "add table fault; add chain fault link { type filter hook input priority 0; }"
        await output(*enter, "nft", f"{chain}; add rule fault link iifname != lo {match} counter drop")
        cleanup.push_async_callback(output, *enter, "nft", "delete table fault")
    return [enter for enter, _ in rules]


async def has_dropped(enter: Sequence[Word]) -> bool:
    return "counter packets 0 " not in await output(*enter, "nft", "list table fault")
