"""Nodes of etcd, for comparisons. A node's `http` is its address for clients.

`leasehold bench` also starts etcd, but only on loopback and for its own load. These nodes serve other clients, or have their
own hosts.
"""

from __future__ import annotations

from collections.abc import Sequence

from .cluster import Node
from .processes import Word


def etcd_command(binary: Word, node: Node, members: Sequence[Node], tls: bool = False) -> list[Word]:
    """With `tls`, the node generates self-signed certificates, and serves clients at `grpc`. `http` then serves only its status."""
    scheme, client = ("https", node.grpc) if tls else ("http", node.http)
    peers = ",".join(f"{member.name}={scheme}://{member.peer}" for member in members)
    command = [binary, f"--name={node.name}", f"--data-dir={node.disk}/data", f"--initial-cluster={peers}"]
    command += [f"--{flag}-client-urls={scheme}://{client}" for flag in ("listen", "advertise")]
    command += [f"--{flag}-peer-urls={scheme}://{node.peer}" for flag in ("listen", "initial-advertise")]
    # With a separate port for HTTP, etcd serves TLS with gRPC's own server, which is faster than that of net/http.
    command += ["--auto-tls", "--peer-auto-tls", f"--listen-client-http-urls=http://{node.http}"] if tls else []
    return command
