"""The state that all holds on one cluster share."""

import math
from collections.abc import Hashable

from .._connection.transport import Transport
from .._selection.constants import LONG_POLLS_MAX, PLAIN_STARTING_HOLDS_MAX, STARTING_HOLDS_MAX
from .limiter import Limiter
from .releases import PendingReleases


class Cluster:
    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        pool = transport.pool
        self.start_slots = Limiter(lambda: STARTING_HOLDS_MAX if pool.addresses[0].has_websocket else PLAIN_STARTING_HOLDS_MAX)
        """Limits the holds that await their first response. A larger burst would cause timeouts, and every hold would retry."""
        self.long_polls = Limiter(lambda: LONG_POLLS_MAX if pool.addresses[0].is_plain else math.inf)
        """Each long poll over plain HTTP uses a connection, and therefore a file descriptor."""
        self.releases = PendingReleases()
        self.next_notice_at = {False: 0.0, True: 0.0}
        """The earliest event loop time at which another long wait may be logged, by whether this process holds the lock."""
        self.holders: dict[Hashable, list[object]] = {}
        """The granted holds by lock, as of `holders_listed_at`. Only long waits need it, so they rebuild it."""
        self.holders_listed_at = -math.inf
