"""Base classes shared by the blocking and asyncio APIs: client settings, and lock options and state."""

from __future__ import annotations

import inspect
import os
import platform
from contextlib import suppress
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple, Type, TypeVar, Union

from ._actor import Actor
from ._cluster import Cluster
from ._engine import Engine, engine
from ._hold import Hold
from ._latch import Latch
from ._notices import log
from ._settings import TokenFileError, check_token, load_nodes, load_token, resolve_setting
from ._state_machine import HELD, LOST, WAITING
from ._token import AccessToken
from .errors import LeaseholdError, NotAcquired

LockType = TypeVar("LockType", bound="BaseLock")
Name = Union[str, int]
Named = Union[Name, Mapping[str, object]]
"""A lock name, or the result of `shared` or `permits`."""

# How long a release waits for confirmation from a node. After that, it continues in the background.
RELEASE_S_MAX = 3.0
# How often a wait for `at_least` reads the clock, because timers stop while the machine is suspended.
CLOCK_CHECK_S = 1.0
# A longer timeout is treated as unlimited, because it may not fit in a float.
TIMEOUT_S_MAX = 10**12


def shared(name: Name) -> Named:
    """Requests the lock `name` in shared mode."""
    return {"name": name, "mode": "shared"}


def permits(name: Name, count: int = 1, *, limit: int) -> Named:
    """Requests `count` permits of the semaphore `name`, which has `limit` in total."""
    return {"name": name, "permits": count, "limit": limit}


class BaseLocks:
    """Connection settings, and the defaults for all locks acquired with them."""

    _connection: Optional[Tuple[Engine, Cluster, Dict[str, object]]] = None
    """The most recently used engine, its cluster for these settings, and the request fields that all holds share."""

    def __init__(
        self,
        nodes: Union[str, Sequence[str], None] = None,
        *,
        namespace: Optional[str] = None,
        token: Optional[str] = None,
        tls_ca: Optional[str] = None,
        owner: Optional[str] = None,
        ttl: float = 30.0,
    ) -> None:
        """`nodes` is a list, or a comma-separated string, of `[http://|https://]HOST[:PORT][/PREFIX]`.

        Omitted settings come from the environment: LEASEHOLD_HTTP (default 127.0.0.1:7402), LEASEHOLD_NAMESPACE, LEASEHOLD_TOKEN_FILE or
        LEASEHOLD_TOKEN, and LEASEHOLD_TLS_CA (a file with the output of `leasehold secret ca`). `owner` is shown to other clients and
        defaults to user@host:pid. `ttl` is the lease TTL in seconds: how long a lock stays held after a crash, a pause or loss of contact.
        """
        if isinstance(nodes, Iterable) and not isinstance(nodes, str):
            nodes = list(nodes)
        self._explicit_settings = nodes, namespace, token, tls_ca
        self._read_settings()
        # If no LEASEHOLD_ variable is set yet, reread the settings on first use: the program may load an env file in between.
        self._should_reread_settings = not any(name.startswith("LEASEHOLD_") for name in os.environ)
        self._owner, self.ttl = owner, _check_ttl(ttl)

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

    def __getstate__(self) -> Dict[str, object]:
        """Pickles only the settings. The receiving process opens its own connections."""
        return {**vars(self), "_nodes": [str(node) for node in self._nodes], "_connection": None}

    def __setstate__(self, state: Mapping[str, Any]) -> None:
        vars(self).update(state)
        self._nodes = load_nodes(state["_nodes"], self._tls_ca, self._token)

    def cluster(self) -> Tuple[Engine, Cluster, Dict[str, object]]:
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
            current_engine.clusters.setdefault(
                settings, Cluster(self._nodes, AccessToken(self._token, self._read_token), current_engine.track_socket)
            )
        fields: Dict[str, object] = {"owner": self._owner or _default_owner()}
        if self._namespace:
            fields["namespace"] = self._namespace
        self._connection = connection = current_engine, current_engine.clusters[settings], fields
        return connection

    def _flush_releases(self) -> Latch:
        """Returns a latch that is set once no earlier background release is pending."""
        done = Latch()
        if self._connection is None or self._connection[0].is_inherited:
            done.set()
        else:
            current_engine, cluster, _ = self._connection
            current_engine.call(lambda: cluster.releases.flush(done))
        return done


class BaseLock:
    """The state and logic shared by `Lock` and `AsyncLock`."""

    _hold: Optional[Hold] = None
    _is_with_block = False
    """Whether the lock was acquired by a `with` statement."""

    def __init__(
        self,
        connected: BaseLocks,
        names: Sequence[Named],
        timeout: Optional[float],
        ttl: Optional[float],
        metadata: str,
        lock_delay: float,
        at_least: float = 0.0,
    ) -> None:
        if not names:
            raise ValueError("missing lock name, as in locks.lock('orders')")
        _check_seconds(timeout=0 if timeout is None else timeout, lock_delay=lock_delay, at_least=at_least)
        if not at_least >= 0:
            raise ValueError(f"at_least={at_least}: expected 0 or more seconds")
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"timeout={timeout}: expected a number of seconds, 0 for a try-lock, or None to wait indefinitely")
        self._client, self._names = connected, list(map(_normalize_lock, names))
        self._timeout, self._ttl = timeout, _check_ttl(connected.ttl if ttl is None else ttl)
        self._metadata, self._lock_delay, self._at_least = metadata, lock_delay, at_least
        self._holds: List[Hold] = []

    def __del__(self) -> None:
        """Releases the lock if a signal handler raised just before `with` could release it. A lock from `acquire` stays held."""
        if self._is_with_block and self._hold and self._hold.is_in_use:
            self._hold.release()

    def __reduce__(self) -> Tuple[object, ...]:
        """Pickles only the lock's options. The receiving process must acquire the lock itself."""
        if self._hold and self._hold.state() in (WAITING, HELD):
            raise TypeError(f"{self}: a held lock cannot be pickled; pass its token, or a lock that is not held")
        return type(self), (self._client, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    @property
    def token(self) -> int:
        """The fencing token. Send it with every write, and have the storage reject any token below the highest it has seen."""
        return next(iter(self.tokens.values()))

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens of all the locks, by name."""
        tokens = self._hold.tokens if self._hold else {}
        if not tokens:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        return tokens

    @property
    def left(self) -> float:
        """Seconds until the lease expires unless it is renewed. 0 once the lock is lost or released."""
        return self._hold.remaining_ms() / 1000 if self._hold else 0.0

    def check(self) -> None:
        """Raises LockLost if the lock is no longer held. It only reads the clock, so it is cheap to call before every write."""
        if self._hold is None:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        if self._hold.state() != HELD:
            raise self._hold.error()

    def release_in_background(self) -> None:
        """Releases the lock without waiting for a node, or for `at_least`. Raises LockLost if the lock is already known to be lost.

        A later `release`, or the end of the `with` block, does nothing. This client's next acquire of the lock waits for the release.
        """
        hold = self._hold
        if hold is None or hold.is_background_release or hold.is_inherited:
            return
        loss = hold.error() if hold.state() == LOST else None
        hold.release_in_background(self._at_least * 1000)
        if loss:
            raise loss

    def _at_least_remaining(self, hold: Hold) -> float:
        """Returns the seconds until `at_least` has passed, or 0 if the lock is not held."""
        return max(self._at_least - hold.held_ms() / 1000, 0.0) if self._at_least and hold.state() == HELD else 0.0

    def _log_if_lost(self, hold: Hold) -> bool:
        """Logs a loss during the wait for `at_least`, and returns whether there was one.

        Such a loss is not an error, because the work finished under the lock.
        """
        if hold.state() != LOST:
            return False
        log.warning("at_least was cut short: %s", hold.error())
        return True

    def _skip_at_least(self, error: Optional[BaseException]) -> None:
        """Releases the lock immediately if `error` is an interrupt, an exit or a cancellation."""
        if self._at_least and self._hold and not self._hold.is_background_release and error and not isinstance(error, Exception):
            self._hold.release()

    def _raise_if_forked(self) -> None:
        """Raises LockLost in a forked child. Its release is a no-op, but its `with` block must not appear to have held the lock."""
        if self._hold and self._hold.is_inherited:
            raise self._hold.error()

    def _copy_as(self, lock_type: Type[LockType]) -> LockType:
        """Returns a new, unacquired lock with the same options."""
        return lock_type(self._client, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    def __str__(self) -> str:
        return ", ".join(_lock_name(name) for name in self._names)

    def _new_hold(self, actor: Optional[Actor]) -> Hold:
        """Creates a hold without starting it, so that the caller can release it no matter when an interrupt arrives."""
        current_engine, cluster, fields = self._client.cluster()
        body = {"locks": self._names, **fields}
        if self._metadata:
            body["metadata"] = self._metadata
        if self._lock_delay:
            body["lock_delay_ms"] = round(self._lock_delay * 1000)
        if actor:
            body["client"], body["actor"] = current_engine.client_id, actor.name()
        timeout = None if self._timeout is None or self._timeout > TIMEOUT_S_MAX else self._timeout * 1000
        hold = Hold(current_engine, cluster, body, list(map(_lock_name, self._names)), self._ttl * 1000, timeout)
        if actor:
            actor.add_hold(hold)
        return hold

    def _attach(self, hold: Hold, is_with_block: bool) -> None:
        """Makes `hold` this object's current hold, or raises if another one is active. If calls race, the first to append wins."""
        self._holds.append(hold)
        for other in tuple(self._holds):
            if other is hold:
                break
            if other.state() in (WAITING, HELD):
                raise LeaseholdError(f"{self}: this object already holds or is waiting for the lock; call lock(...) for each use")
            with suppress(ValueError):  # Another thread may have removed it.
                self._holds.remove(other)
        self._hold, self._is_with_block = hold, is_with_block


def reject_generator(function: Callable[..., object]) -> None:
    """Raises TypeError for a generator function: its body runs after the call returns, when the lock is already released."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function.__name__} is a generator, so its body would run without the lock: use `with` inside it")


def is_busy(error: LeaseholdError) -> bool:
    """Returns whether the acquire failed because of contention, so that a retry may succeed."""
    return isinstance(error, NotAcquired) and error.reason != "deadlock"


def _normalize_lock(lock: Named) -> Named:
    if isinstance(lock, str):
        return lock
    return {**lock, "name": _normalize_name(lock.get("name"))} if isinstance(lock, Mapping) else _normalize_name(lock)


def _normalize_name(name: object) -> str:
    """Accepts strings and integers. Other types are rejected, because their string form may differ between processes."""
    if isinstance(name, str):
        return name
    if isinstance(name, int) and not isinstance(name, bool):
        return str(int(name))
    raise TypeError(f"{name!r} is not a valid lock name: use a string or an integer (for several locks, lock('a', 'b'))")


def _lock_name(lock: Named) -> str:
    if type(lock) is str:
        return lock
    return str(lock["name"] if isinstance(lock, Mapping) else lock)


def _check_seconds(**times: float) -> None:
    """Raises TypeError for values that cannot be compared with a number, such as a string or a timedelta."""
    for name, time in times.items():
        try:
            _ = time >= 0
        except TypeError:
            raise TypeError(f"{name}={time!r}: expected a number of seconds") from None


def _check_ttl(ttl: float) -> float:
    _check_seconds(ttl=ttl)
    if not 0.1 <= ttl <= 86_400:
        raise ValueError(f"ttl={ttl}: expected 0.1 to 86400 seconds")
    return ttl


def _default_owner() -> str:
    user = os.environ.get("USER") or os.environ.get("USERNAME") or (f"uid{os.getuid()}" if hasattr(os, "getuid") else "unknown")
    return f"{user}@{platform.node() or 'localhost'}:{os.getpid()}"
