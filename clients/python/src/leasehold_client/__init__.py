"""Python client for Leasehold, a replicated lock service.

from leasehold_client import Locks

locks = Locks()
with locks.lock("orders") as lock:
    ...  # renewed in the background; send lock.token with every write
"""

from ._arguments import Named, permits, shared
from ._async import AsyncLock, AsyncLocks
from ._sync import Lock, Locks
from .errors import LeaseholdError, LockLost, NotAcquired, Refused, Unavailable

__all__ = [
    "AsyncLock",
    "AsyncLocks",
    "LeaseholdError",
    "Lock",
    "LockLost",
    "Locks",
    "Named",
    "NotAcquired",
    "Refused",
    "Unavailable",
    "permits",
    "shared",
]
