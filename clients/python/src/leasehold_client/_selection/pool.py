"""Orders the addresses of a cluster."""

import math
from collections.abc import Sequence

from .constants import LEADER_COOLDOWN_MS, RECONNECT_INTERVAL_MS, SEARCH_BACKOFF_MAX_MS, SEARCH_BACKOFF_MIN_MS, SLOW_DOWN_MAX_MS


class _Record:
    succeeded_at = failed_at = reconnected_at = -math.inf
    not_before = 0.0


class Pool[A]:
    """Events for an address that is not in the pool are ignored."""

    def __init__(self) -> None:
        self.addresses: list[A] = []
        """Holds, reads and watches all use the first one."""
        self._records: dict[A, _Record] = {}
        self._is_on_leader = False
        self._next_search_at, self._search_backoff = -math.inf, 0

    @property
    def not_before(self) -> float:
        """The earliest time at which a new acquire or a read may be sent to the first address."""
        return self._records[self.addresses[0]].not_before

    def replace(self, removed: Sequence[A], added: Sequence[A]) -> None:
        """Puts the added addresses in the place of the first removed one, or at the end. The pool must not become empty."""
        at = min(map(self.addresses.index, removed), default=len(self.addresses))
        self._is_on_leader &= at > 0
        for address in removed:
            self.addresses.remove(address)
            del self._records[address]
        self.addresses[at:at] = added
        self._records.update((address, _Record()) for address in added)
        assert self.addresses

    def on_success(self, address: A, now: float) -> None:
        """Records that the response to a hold or a release was final."""
        if record := self._records.get(address):
            record.succeeded_at = now
        if self._is_on_leader and address == self.addresses[0]:
            self._next_search_at, self._search_backoff = -math.inf, 0

    def on_failure(self, address: A, since: float, now: float) -> bool:
        """Records the failure of a request that was sent at `since`.

        Returns whether the address's connections must be replaced: behind a load balancer, a new one may reach another node.
        """
        record = self._records.get(address)
        if record is None:
            return False
        self._is_on_leader &= address != self.addresses[0]
        self.addresses.remove(address)
        self.addresses.append(address)
        if since < record.failed_at:
            return False
        record.failed_at = now
        if now - record.reconnected_at < RECONNECT_INTERVAL_MS:
            return False
        record.reconnected_at = now
        return True

    def on_timeout(self, address: A, since: float, now: float) -> bool:
        """Like `on_failure`, for a response that was due at `since`. It has no effect if another request has succeeded meanwhile."""
        record = self._records.get(address)
        return record is not None and record.succeeded_at <= since and self.on_failure(address, since, now)

    def on_role(self, address: A, is_leader: bool, now: float) -> bool:
        """Records the role that a node reports. Returns whether to search for the leader, by connecting to all other addresses."""
        if is_leader:
            if not self._is_on_leader and address in self._records and now - self._records[address].failed_at >= LEADER_COOLDOWN_MS:
                self.addresses.remove(address)
                self.addresses.insert(0, address)
                self._is_on_leader = True
        elif address == self.addresses[0]:
            self._is_on_leader = False
            if now >= self._next_search_at:
                self._search_backoff = min(max(2 * self._search_backoff, SEARCH_BACKOFF_MIN_MS), SEARCH_BACKOFF_MAX_MS)
                self._next_search_at = now + self._search_backoff
                return True
        return False

    def delay(self, address: A, delay: float, now: float) -> None:
        """Postpones the new acquires and reads that would be sent to the address."""
        if record := self._records.get(address):
            record.not_before = max(record.not_before, now + min(delay, SLOW_DOWN_MAX_MS))
