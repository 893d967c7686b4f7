"""Loads and validates the connection settings: node addresses, CA certificate and access token."""

import ipaddress
import os
import ssl
from collections.abc import Iterable, Sequence

from .addresses import DEFAULT_PORT, Node, parse_nodes

# Limits a token or CA file, because a wrong path may name a database or /dev/zero.
_FILE_BYTES_MAX = 16 << 20


class TokenFileError(ValueError):
    """The token file is missing or invalid, which may be temporary."""


def resolve_setting(explicit: str | None, variable: str) -> str:
    """Returns `explicit` if it is set, or else the environment variable, stripped of the quotes and whitespace that env files leave."""
    return explicit if explicit is not None else _unquote(os.environ.get(variable, ""))


def load_token(explicit: str | None) -> str:
    """Returns `explicit` if it is set, or else the access token from the environment."""
    if explicit is not None:
        return explicit
    path = resolve_setting(None, "LEASEHOLD_TOKEN_FILE")
    if not path:
        token = resolve_setting(None, "LEASEHOLD_TOKEN")
        # `leasehold lock` uses the same variable to pass a fencing token to its command.
        return token if token.startswith("lht_") else ""
    try:
        token = _unquote(_read_file(path).decode("utf-8-sig", errors="replace"))
        if "\0" in token:  # As in UTF-16.
            raise ValueError(f"{path} is not UTF-8 text: save it as UTF-8")
        check_token(token, [])
    except (OSError, ValueError) as error:
        raise TokenFileError(f"cannot read LEASEHOLD_TOKEN_FILE: {error}") from None
    return token


def load_nodes(explicit: str | Sequence[str] | None, tls_ca: str, token: str) -> list[Node]:
    """Parses the node addresses from `explicit` or LEASEHOLD_HTTP, and checks that `token` can be sent to them safely."""
    if explicit is None or isinstance(explicit, str):
        explicit = [explicit or resolve_setting(None, "LEASEHOLD_HTTP") or f"127.0.0.1:{DEFAULT_PORT}"]
    addresses = list(explicit) if isinstance(explicit, Iterable) else [explicit]
    if not all(isinstance(address, str) for address in addresses):
        raise TypeError(f"nodes={explicit!r}: expected a string such as '10.0.0.1:{DEFAULT_PORT}', or a list of strings")
    nodes = parse_nodes(addresses, _load_ca(tls_ca) if tls_ca else None)
    if not nodes:
        raise ValueError("no node address: pass one, such as 10.0.0.1:7402, or set LEASEHOLD_HTTP")
    check_token(token, nodes)
    return nodes


def check_token(token: str, nodes: Sequence[Node]) -> None:
    """Raises ValueError if the token is malformed, or would be sent unencrypted to a remote host."""
    for node in nodes:
        if token and not node.tls and not _is_loopback(node.host):
            raise ValueError(
                f"refusing to send the token to {node} unencrypted: use https://, or set tls_ca or LEASEHOLD_TLS_CA "
                "to a file with the output of `leasehold secret ca`"
            )
    if not (token.isascii() and token.isprintable()) or " " in token:
        raise ValueError("invalid token: it contains spaces, line breaks or other invalid characters")


def _unquote(text: str) -> str:
    return text.strip().strip("\"'").strip()


def _read_file(path: str) -> bytes:
    with open(path, "rb") as file:
        content = file.read(_FILE_BYTES_MAX + 1)
    if len(content) > _FILE_BYTES_MAX:
        raise ValueError(f"{path} is larger than {_FILE_BYTES_MAX >> 20} MiB: check that this is the right file")
    return content


def _load_ca(path: str) -> ssl.SSLContext:
    try:
        pem = _read_file(path).decode("ascii", errors="ignore")
        if not pem:  # An empty `cadata` would trust the system's CAs.
            raise OSError("it contains no certificate")
        # OpenSSL accepts more kinds of PEM blocks from a file than from a string, but a pipe can be read only once.
        return ssl.create_default_context(cafile=path) if os.path.isfile(path) else ssl.create_default_context(cadata=pem)
    except OSError as error:  # Includes ssl.SSLError.
        raise ValueError(f"cannot load a CA certificate from {path}, which must be PEM in plain UTF-8: {error}") from error


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
