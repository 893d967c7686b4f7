"""Parses node addresses, as in LEASEHOLD_HTTP: entries of the form `[http://|https://]HOST[:PORT][/PREFIX]`."""

import re
import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import quote

DEFAULT_PORT = 7402
SCHEME_PORTS = {"http": 80, "https": 443}
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")
_AUTHORITY = re.compile(r"(?:([\w.-]+)|\[([\w.]*:[\w.:]*)\])(?::([^:]*))?", re.ASCII)


@dataclass(frozen=True)
class Node:
    """The HTTP address of a node, or of a gateway in front of it."""

    host: str
    port: int
    tls: ssl.SSLContext | None
    prefix: str = ""

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.authority}{self.prefix}"


def parse_nodes(lists: Iterable[str], ca: ssl.SSLContext | None) -> list[Node]:
    """Parses address lists. Errors identify an entry by its position, because its text may contain a password."""
    entries = [entry for text in lists for part in re.split(r"[\s,;]+", text) if (entry := part.strip("\"'"))]
    nodes = []
    for number, entry in enumerate(entries, 1):
        try:
            nodes.append(_parse(entry, ca))
        except ValueError as error:
            raise ValueError(f"invalid node address (entry {number}): {error}; expected [http://|https://]HOST[:PORT][/PREFIX]") from None
    return nodes


def _parse(entry: str, ca: ssl.SSLContext | None) -> Node:
    scheme = ""
    if match := _SCHEME.match(entry):
        scheme, entry = match[1].lower(), entry[match.end() :]
        if scheme not in SCHEME_PORTS:
            raise ValueError(f"unsupported scheme {scheme}://, use http:// or https://")
    authority, slash, path = entry.partition("/")
    if "@" in authority:
        raise ValueError("a user name or password is not supported, use an access token")
    for delimiter, part in ("?", "query"), ("#", "fragment"):
        if delimiter in entry:
            raise ValueError(f"a {part} is not supported")
    match = _AUTHORITY.fullmatch(authority)
    if not match:
        raise ValueError("the host is missing or invalid (an IPv6 address needs brackets)")
    host, port = (match[1] or match[2]).lower(), match[3]
    if port is None or (scheme and not port):
        port = str(SCHEME_PORTS.get(scheme, DEFAULT_PORT))
    if not re.fullmatch("0*[1-9][0-9]{0,4}", port) or int(port) > 65_535:
        raise ValueError("the port must be a number from 1 to 65535")
    tls = (ca or ssl.create_default_context()) if scheme == "https" else None if scheme else ca
    return Node(host, int(port), tls, quote((slash + path).rstrip("/"), safe="/%!$&'()*+=:@"))
