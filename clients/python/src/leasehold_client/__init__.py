"""Python client for Leasehold, a replicated lock service.

from leasehold_client import Locks

locks = Locks()
with locks.lock("orders") as lock:
    ...  # renewed in the background; send lock.token with every read and write

Threads and tasks:

- One background thread renews all locks until they are released or the program exits, even while your threads, green threads or
  event loop are busy. A call into C that keeps the GIL, such as a slow regular expression, stops the renewals until it
  returns: choose a TTL above its duration, or move it to another process.
- A thread or task that would wait for itself, or in a cycle with others, gets `NotAcquired` with the reason `deadlock`. Locks taken with
  `acquire` are exempt, and only log a warning.
- A holder is a thread or task together with its `contextvars` context, so requests that share a pool thread take turns. In your own pool,
  use `contextvars.copy_context().run` for a job that returns while it holds a lock.
- A web framework may run a plain `def` dependency and its endpoint in separate contexts. Pass the lock to the endpoint, which would
  otherwise wait for it, with a warning.

Processes:

- After a fork, the parent keeps its locks and the child sees them as lost. Python issues a DeprecationWarning for a fork after the
  first use, because the client runs a thread.
- `Locks` works after a fork, and can be pickled if its hook can. A held lock cannot be pickled.
- A forked `multiprocessing` child skips exit handlers. Use `with` there, and call `close` after a background release.
- A process that dies while queued keeps its position for up to its TTL (30 s at most). A lock granted to it meanwhile is free one TTL
  later.

Connections and logging:

- All locks share one WebSocket, which moves to the leader after a release. If a node or proxy rejects it, the client uses plain requests,
  with at most 100 long polls. At most 50 held locks then detect a force-release at once, and the others at their next renewal.
- More than 100 watches take turns, which delays events. Watch a prefix instead.
- After a second of waiting, the logger `leasehold_client` warns with the lock's holder or the failing node, at most every 10 s.
"""

from ._arguments import Named, permits, shared
from ._async import AsyncLock, AsyncLocks
from ._current import current_lock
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
    "current_lock",
    "permits",
    "shared",
]
