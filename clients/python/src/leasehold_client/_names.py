"""Where hosts are. Only the first look-up of a name is waited for: a name server may take longer than a lock lasts without a renewal."""

from __future__ import annotations

import asyncio
import math
import socket
from contextlib import suppress
from functools import partial
from typing import Any, List, Optional, Tuple

from ._threads import original, start_thread

Address = Tuple[int, Any]
"""An address family and a socket address."""
Addresses = List[Address]

# For so long a result counts as new.
FRESH_S = 0.5


class Host:
    """The last known addresses of a host. All but the constructor is for the thread of the event loop."""

    def __init__(self, name: str, port: int) -> None:
        self._name, self._port = name, port
        self._problem = "cannot resolve the host name"
        self._looking: Optional["asyncio.Future[None]"] = None
        self._looked_up = -math.inf
        self.known: Addresses = []
        with suppress(OSError, UnicodeError):
            self.known = self._find(socket.AI_NUMERICHOST)
        self._is_address = bool(self.known)

    async def addresses(self) -> Addresses:
        """Returns those that are known, and has the name looked up for the next call."""
        self.refresh()
        if not self.known and self._looking:
            await asyncio.shield(self._looking)
        if not self.known:
            raise OSError(self._problem)
        return self.known

    def refresh(self) -> None:
        self.look_up(FRESH_S)

    def look_up(self, age_max: float) -> None:
        """Looks the name up in the background, unless that is under way, or was done in the last `age_max` seconds.

        The threads that asyncio has for this are gone once the main thread has ended, so this takes one of its own.
        """
        loop = asyncio.get_running_loop()
        if self._is_address or self._looking or loop.time() < self._looked_up + age_max:
            return
        self._looking = loop.create_future()
        run = partial(self._look_up, loop)
        try:
            start_thread(run)
        except RuntimeError:  # Python ends, and starts no more threads.
            run()

    def _look_up(self, loop: asyncio.AbstractEventLoop) -> None:
        found: Addresses = []
        problem = self._problem
        try:
            found = self._find()
        except Exception as error:
            problem = str(error)
        with suppress(RuntimeError):  # The loop may be closed.
            loop.call_soon_threadsafe(self._note, found, problem)

    def _note(self, found: Addresses, problem: str) -> None:
        """A name that cannot be found any more may come back, and its host may still be there."""
        self.known, self._problem = found or self.known, problem
        self._looked_up = asyncio.get_running_loop().time()
        looking, self._looking = self._looking, None
        if looking:
            looking.set_result(None)

    def _find(self, flags: int = 0) -> Addresses:
        found = original("socket", "getaddrinfo")(self._name, self._port, type=socket.SOCK_STREAM, flags=flags)
        return [(family, address) for family, _, _, _, address in found]
