"""Python client for Leasehold, a replicated lock service.

from leasehold_client import Locks

locks = Locks()
with locks.lock("orders") as lock:
    ...  # renewed in the background; send lock.token with every write
"""

from ._arguments import Named, permits, shared
from ._async import AsyncLock, AsyncLocks
from ._info import Holder, LockEvent, LockInfo, Reservation
from ._report import LockReport
from ._sync import Lock, Locks
from ._watch import AsyncWatch, Watch
from .errors import LeaseholdError, LockLost, NotAcquired, Refused, Unavailable

__all__ = [
    "AsyncLock",
    "AsyncLocks",
    "AsyncWatch",
    "Holder",
    "LeaseholdError",
    "Lock",
    "LockEvent",
    "LockInfo",
    "LockLost",
    "LockReport",
    "Locks",
    "Named",
    "NotAcquired",
    "Refused",
    "Reservation",
    "Unavailable",
    "Watch",
    "permits",
    "shared",
]
