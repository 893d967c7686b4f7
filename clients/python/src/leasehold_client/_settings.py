"""Where the nodes are, and how they are talked to."""

from __future__ import annotations

import ipaddress
import os
import ssl
from dataclasses import dataclass
from typing import Iterable, List, Optional, Sequence, Union
from urllib.parse import urlsplit

PORT = 7402
PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True)
class Node:
    """The HTTP port of a node, or of something in front of it."""

    host: str
    port: int
    tls: Optional[ssl.SSLContext]

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.authority}"


def setting(given: Optional[str], variable: str) -> str:
    """What was given, or the variable, without the quotes and blanks that env files leave around it."""
    return given if given is not None else os.environ.get(variable, "").strip().strip("\"'").strip()


def token_of(given: Optional[str]) -> str:
    """The access token that was given, or that of the environment."""
    if given is not None:
        return given
    path = setting(None, "LEASEHOLD_TOKEN_FILE")
    if not path:
        token = setting(None, "LEASEHOLD_TOKEN")
        # `leasehold lock` tells its command the fencing token there.
        return token if token.startswith("lht_") else ""
    try:
        with open(path, encoding="utf-8") as file:
            return file.read().strip()
    except (OSError, ValueError) as error:
        raise ValueError(f"cannot read LEASEHOLD_TOKEN_FILE: {error}") from None


def nodes_of(given: Union[str, Sequence[str], None], tls_ca: str, token: str) -> List[Node]:
    """Reads addresses as people write them."""
    if given is None or isinstance(given, str):
        given = (given or setting(None, "LEASEHOLD_HTTP") or f"127.0.0.1:{PORT}").split(",")
    addresses = list(given) if isinstance(given, Iterable) else [given]
    if not all(isinstance(address, str) for address in addresses):
        raise TypeError(f"nodes={given!r}: expected a string such as '10.0.0.1:{PORT}', or a list of strings")
    context = _trust(tls_ca) if tls_ca else None
    nodes = [_node(address.strip(), context) for address in addresses if address.strip()]
    if not nodes:
        raise ValueError("no node address: pass one, such as 10.0.0.1:7402, or set LEASEHOLD_HTTP")
    check_token(token, nodes)
    return nodes


def check_token(token: str, nodes: Sequence[Node]) -> None:
    """Refuses a token that others could read on its way, and one that is none."""
    for node in nodes:
        if token and not node.tls and not _is_here(node.host):
            raise ValueError(
                f"refusing to send the token to {node} unencrypted: use https://, or set tls_ca or LEASEHOLD_TLS_CA "
                "to a file with the output of `leasehold secret ca`"
            )
    if not (token.isascii() and token.isprintable()) or " " in token:
        raise ValueError("invalid token: it contains spaces, line breaks or other invalid characters")


def _node(address: str, context: Optional[ssl.SSLContext]) -> Node:
    scheme, separator, rest = address.rpartition("://")
    if separator and scheme not in PORTS:
        raise ValueError(f"unsupported scheme {scheme}://: use http:// or https://")
    try:
        url = urlsplit("//" + rest)
        host, port = url.hostname, url.port
    except ValueError:
        host, port = None, None
    # Only the host is shown: somebody may have written a password into the address.
    if not host or not host.isascii() or "@" in rest or rest.rstrip("/") != url.netloc or not all(c.isalnum() or c in "-._:" for c in host):
        raise ValueError("invalid node address: expected HOST:PORT, http://HOST:PORT or https://HOST:PORT")
    if port is None and not separator:
        raise ValueError(f"{host} has no port: use {host}:{PORT}")
    if scheme == "http" or (not separator and context is None):
        return Node(host, port or PORTS["http"], None)
    return Node(host, port or PORTS["https"], context or ssl.create_default_context())


def _trust(authority: str) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=authority)
    except OSError as error:  # also of ssl
        raise ValueError(f"cannot load a CA certificate from {authority}: {error}") from error


def _is_here(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
