"""Host name resolution. Only the first lookup blocks a request, because a DNS server may take longer than a lock's TTL."""

import asyncio
import codecs
import math
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from .._adapters.green_threads import unpatched
from .._common.threads import start_thread
from .._common.timeouts import loop_time
from .._selection.constants import LOOKUP_INTERVAL_MIN_MS
from .addresses import Node

Address = tuple[int, Any]
"""An address family and a socket address."""
Addresses = list[Address]

# `getaddrinfo` would import this codec on first use. A child that another thread forks during that import deadlocks on the import lock.
codecs.lookup("idna")


class Host:
    """The cached addresses of a host. Except for the constructor, all methods must run on the event loop's thread."""

    def __init__(self, node: Node, on_lookup: Callable[[Host], None]) -> None:
        self.node, self._on_lookup = node, on_lookup
        self._error_message = "cannot resolve the host name"
        self._pending_lookup: asyncio.Future[None] | None = None
        self._resolved_at = -math.inf
        self.cached: Addresses = []
        with suppress(OSError, UnicodeError):
            self.cached = self._getaddrinfo(socket.AI_NUMERICHOST)
        self._is_ip_literal = bool(self.cached)

    async def resolve(self) -> None:
        """Waits for a lookup if the host has no address yet. Raises OSError if it finds none."""
        self.refresh()
        if not self.cached and self._pending_lookup:
            await asyncio.shield(self._pending_lookup)
        if not self.cached:
            raise OSError(self._error_message)

    def refresh(self) -> None:
        """Starts a background lookup, unless one is in progress or has just finished.

        The lookup uses its own thread, because asyncio's executor shuts down when the main thread exits.
        """
        if self._is_ip_literal or self._pending_lookup or loop_time() < self._resolved_at + LOOKUP_INTERVAL_MIN_MS:
            return
        if sys.is_finalizing():  # A new thread would never run, and its start would hang.
            return
        loop = asyncio.get_running_loop()
        self._pending_lookup = loop.create_future()
        run = partial(self._run_lookup, loop)
        try:
            start_thread(run)
        except RuntimeError:  # The interpreter is shutting down and cannot start threads.
            run()

    def _run_lookup(self, loop: asyncio.AbstractEventLoop) -> None:
        found: Addresses = []
        error_message = self._error_message
        try:
            found = self._getaddrinfo()
        except Exception as error:
            error_message = str(error)
        with suppress(RuntimeError):  # The loop may be closed.
            loop.call_soon_threadsafe(self._record_result, found, error_message)

    def _record_result(self, found: Addresses, error_message: str) -> None:
        """Stores a lookup result. A failure keeps the old addresses: it may be temporary, and the host may still be reachable."""
        self.cached, self._error_message = found or self.cached, error_message
        self._resolved_at = loop_time()
        self._on_lookup(self)
        lookup, self._pending_lookup = self._pending_lookup, None
        if lookup:
            lookup.set_result(None)

    def _getaddrinfo(self, flags: int = 0) -> Addresses:
        found = unpatched("socket", "getaddrinfo")(self.node.host, self.node.port, type=socket.SOCK_STREAM, flags=flags)
        return [(family, address) for family, _, _, _, address in found]
