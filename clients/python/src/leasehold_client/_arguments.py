"""Builds and validates the lock names and durations that users pass in."""

import math
from collections.abc import Hashable, Mapping

PRIORITY_MAX = 1_000

Name = str | int
Named = Name | Mapping[str, object]
"""A lock name, or the result of `shared` or `permits`."""


def shared(name: Name) -> Named:
    """Requests the lock `name` in shared mode."""
    return {"name": name, "mode": "shared"}


def permits(name: Name, count: int = 1, *, limit: int) -> Named:
    """Requests `count` permits of the semaphore `name`, which has `limit` in total, unless the cluster stores another limit for it."""
    return {"name": name, "permits": count, "limit": limit}


def normalize_lock(lock: Named) -> Named:
    if isinstance(lock, str):
        return lock
    return {**lock, "name": normalize_name(lock.get("name"))} if isinstance(lock, Mapping) else normalize_name(lock)


def normalize_name(name: object) -> str:
    """Accepts strings and integers. Other types are rejected, because their string form may differ between processes."""
    if isinstance(name, str):
        return name
    if isinstance(name, int) and not isinstance(name, bool):
        return str(int(name))
    raise TypeError(f"{name!r} is not a valid lock name: use a string or an integer (for several locks, lock('a', 'b'))")


def lock_name(lock: Named) -> str:
    if type(lock) is str:
        return lock
    return str(lock["name"] if isinstance(lock, Mapping) else lock)


def lock_key(lock: Named) -> Hashable:
    """Returns a value that is equal for requests of the same lock in the same mode."""
    fields = lock if isinstance(lock, Mapping) else {}
    return lock_name(lock), fields.get("mode") == "shared", fields.get("permits"), fields.get("limit")


def covered_locks(held: list[Named]) -> list[Named]:
    """Returns the requests that can re-enter `held`. An exclusive lock also covers a shared request."""
    return held + [shared(lock_name(lock)) for lock in held if lock_key(lock) == lock_key(lock_name(lock))]


def check_seconds(**times: float) -> None:
    """Raises TypeError for values that cannot be compared with a number, such as a string or a timedelta."""
    for name, time in times.items():
        try:
            _ = time >= 0
        except TypeError:
            raise TypeError(f"{name}={time!r}: expected a number of seconds") from None


def check_priority(priority: int) -> int:
    if not isinstance(priority, int) or isinstance(priority, bool):
        raise TypeError(f"priority={priority!r}: expected an integer")
    if abs(priority) > PRIORITY_MAX:
        raise ValueError(f"priority={priority}: expected {-PRIORITY_MAX} to {PRIORITY_MAX}")
    return int(priority)


def check_ttl(ttl: float) -> float:
    check_seconds(ttl=ttl)
    # The cluster enforces the maximum, which is its setting `ttl-max`.
    if not 100 <= ttl * 1000 < math.inf:
        raise ValueError(f"ttl={ttl}: expected a finite number of at least 0.1 seconds")
    return ttl
