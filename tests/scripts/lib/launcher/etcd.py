"""Nodes of etcd, for comparisons. A node's `http` is its address for clients.

`leasehold bench` also starts etcd, but only on loopback and for its own load. These nodes serve other clients, or have their
own hosts.
"""

from __future__ import annotations

from collections.abc import Sequence

from .cluster import Node
from .processes import Word


def etcd_command(binary: Word, node: Node, members: Sequence[Node]) -> list[Word]:
    peers = ",".join(f"{member.name}=http://{member.peer}" for member in members)
    command = [binary, f"--name={node.name}", f"--data-dir={node.disk}/data", f"--initial-cluster={peers}"]
    command += [f"--{flag}-client-urls=http://{node.http}" for flag in ("listen", "advertise")]
    command += [f"--{flag}-peer-urls=http://{node.peer}" for flag in ("listen", "initial-advertise")]
    return command
