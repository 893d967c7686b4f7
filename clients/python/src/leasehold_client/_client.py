"""The base class of the blocking and asyncio clients."""

import inspect
import os
import platform
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ._arguments import check_ttl
from ._common.latch import Latch
from ._connection.settings import TokenFileError, check_token, load_nodes, load_token, resolve_setting
from ._connection.token import AccessToken
from ._connection.transport import Transport
from ._hold.cluster import Cluster
from ._hold.engine import Engine, engine
from ._report import Hook


class BaseLocks:
    """Connection settings, and the defaults for all locks acquired with them."""

    _connection: tuple[Engine, Cluster, dict[str, object]] | None = None
    """The most recently used engine, its cluster for these settings, and the request fields that all holds share."""
    _on_lock: Hook | None = None

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        namespace: str | None = None,
        token: str | None = None,
        tls_ca: str | None = None,
        owner: str | None = None,
        ttl: float = 30.0,
        on_lock: Hook | None = None,
    ) -> None:
        """`nodes` is a list, or a comma-separated string, of `[http://|https://]HOST[:PORT][/PREFIX]`.

        Omitted settings come from the environment: LEASEHOLD_HTTP (default 127.0.0.1:7402), LEASEHOLD_NAMESPACE, LEASEHOLD_TOKEN_FILE or
        LEASEHOLD_TOKEN, and LEASEHOLD_TLS_CA (a file with the output of `leasehold secret ca`). `owner` is shown to other clients and
        defaults to user@host:pid. `ttl` is the lease TTL in seconds: how long a lock stays held after a crash, a pause or loss of contact.
        `on_lock` receives a `LockReport` when an acquire ends and when a held lock ends. It is called on a separate thread. Re-entries are
        not reported.

        The default port is 7402, or 80 or 443 with a scheme. With `tls_ca`, addresses without a scheme use TLS.

        The access token is sent only over TLS or to localhost. Its file is reread when a node rejects the token. LEASEHOLD_TOKEN is ignored
        unless it starts with `lht_`, because `leasehold lock` passes a fencing token in the same variable.
        """
        if on_lock is not None and (not callable(on_lock) or inspect.iscoroutinefunction(on_lock)):
            raise TypeError(f"on_lock={on_lock!r}: expected a function that takes a LockReport and is not an `async def`")
        self._on_lock = on_lock
        if isinstance(nodes, Iterable) and not isinstance(nodes, str):
            nodes = list(nodes)
        self._explicit_settings = nodes, namespace, token, tls_ca
        self._read_settings()
        # If no LEASEHOLD_ variable is set yet, reread the settings on first use: the program may load an env file in between.
        self._should_reread_settings = not any(name.startswith("LEASEHOLD_") for name in os.environ)
        self._owner, self.ttl = owner, check_ttl(ttl)

    def _read_settings(self) -> None:
        nodes, namespace, token, tls_ca = self._explicit_settings
        try:
            self._token, self._has_token = load_token(token), True
        except TokenFileError:  # Each acquire rereads the file and reports the error.
            self._token, self._has_token = "", False
        self._tls_ca = resolve_setting(tls_ca, "LEASEHOLD_TLS_CA")
        self._nodes = load_nodes(nodes, self._tls_ca, self._token)
        self._namespace = resolve_setting(namespace, "LEASEHOLD_NAMESPACE")

    def _read_token(self) -> str:
        """Reads and validates the current access token. The token file changes when the token is rotated."""
        token = load_token(self._explicit_settings[2])
        check_token(token, self._nodes)
        return token

    def __getstate__(self) -> dict[str, object]:
        """Pickles only the settings. The receiving process opens its own connections."""
        return {**vars(self), "_nodes": [str(node) for node in self._nodes], "_connection": None}

    def __setstate__(self, state: Mapping[str, Any]) -> None:
        vars(self).update(state)
        self._nodes = load_nodes(state["_nodes"], self._tls_ca, self._token)

    def cluster(self) -> tuple[Engine, Cluster, dict[str, object]]:
        """Returns this process's engine, its cluster for these settings, and the request fields that all holds share."""
        current_engine, connection = engine(), self._connection
        if connection and connection[0] is current_engine:
            return connection
        if self._should_reread_settings:
            self._read_settings()
            self._should_reread_settings = False
        if not self._has_token:
            self._token, self._has_token = self._read_token(), True
        settings = (self._token, self._tls_ca, *map(str, self._nodes))
        if settings not in current_engine.clusters:
            transport = Transport(self._nodes, AccessToken(self._token, self._read_token), current_engine.track_socket)
            current_engine.clusters.setdefault(settings, Cluster(transport))
        fields: dict[str, object] = {"owner": self._owner or default_owner()}
        if self._namespace:
            fields["namespace"] = self._namespace
        self._connection = connection = current_engine, current_engine.clusters[settings], fields
        return connection

    def _flush(self) -> Latch:
        """Returns a latch that is set once no earlier background release or report is pending."""
        done = Latch()
        if self._connection is None or self._connection[0].is_inherited:
            done.set()
        else:
            current_engine, cluster, _ = self._connection
            released = Latch()
            released.add_callback(lambda _: done.set() if self._on_lock is None else current_engine.callbacks.flush(done, self._on_lock))
            current_engine.call(lambda: released.set_after(cluster.releases.pending))
        return done


def default_owner() -> str:
    user = os.environ.get("USER") or os.environ.get("USERNAME") or (f"uid{os.getuid()}" if hasattr(os, "getuid") else "unknown")
    return f"{user}@{platform.node() or 'localhost'}:{os.getpid()}"
