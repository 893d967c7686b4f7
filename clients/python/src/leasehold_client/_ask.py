"""What users ask for: the settings of `Locks` and `AsyncLocks`, and the description of a lock."""

from __future__ import annotations

import inspect
import os
import platform
from contextlib import suppress
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple, Type, TypeVar, Union

from ._actor import Actor
from ._cluster import Cluster
from ._core import HELD, LOST, WAITING
from ._engine import Engine, engine
from ._keeper import Keeper
from ._latch import Latch
from ._notices import log
from ._settings import TokenFileError, check_token, nodes_of, setting, token_of
from ._token import Token
from .errors import LeaseholdError, NotAcquired

Kind = TypeVar("Kind", bound="Hold")
Name = Union[str, int]
Named = Union[Name, Mapping[str, object]]
"""A lock name, or the result of `shared` or `permits`."""

# Whoever gives a lock back waits for so long until a node has taken that. Then it goes on in the background.
RELEASE_S_MAX = 3.0
# How often a wait for `at_least` reads the clock, because timers stop while the machine is suspended.
LOOK_S = 1.0
# A longer timeout is treated as none, because it may not fit a float.
TIMEOUT_S_MAX = 10**12


def shared(name: Name) -> Named:
    """Requests the lock `name` in shared mode."""
    return {"name": name, "mode": "shared"}


def permits(name: Name, count: int = 1, *, limit: int) -> Named:
    """Requests `count` permits of the semaphore `name`, which has `limit` in total."""
    return {"name": name, "permits": count, "limit": limit}


class Connected:
    """Connection settings, and the defaults for all locks acquired with them."""

    _connection: Optional[Tuple[Engine, Cluster, Dict[str, object]]] = None
    """The engine that was used last, its cluster for these settings, and the request fields that all holds share."""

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
        self._given = nodes, namespace, token, tls_ca
        self._read_settings()
        # Programs may load the variables from a file after this.
        self._is_early = not any(name.startswith("LEASEHOLD_") for name in os.environ)
        self._owner, self.ttl = owner, _ttl(ttl)

    def _read_settings(self) -> None:
        nodes, namespace, token, tls_ca = self._given
        try:
            self._token, self._has_token = token_of(token), True
        except TokenFileError:  # Each acquire reads the file again, and reports the error.
            self._token, self._has_token = "", False
        self._tls_ca = setting(tls_ca, "LEASEHOLD_TLS_CA")
        self._nodes = nodes_of(nodes, self._tls_ca, self._token)
        self._namespace = setting(namespace, "LEASEHOLD_NAMESPACE")

    def _read_token(self) -> str:
        """The token that counts now. Its file has a new one after a rotation."""
        token = token_of(self._given[2])
        check_token(token, self._nodes)
        return token

    def __getstate__(self) -> Dict[str, object]:
        """Other processes get the settings, and connect by themselves."""
        return {**vars(self), "_nodes": [str(node) for node in self._nodes], "_connection": None}

    def __setstate__(self, state: Mapping[str, Any]) -> None:
        vars(self).update(state)
        self._nodes = nodes_of(state["_nodes"], self._tls_ca, self._token)

    def cluster(self) -> Tuple[Engine, Cluster, Dict[str, object]]:
        """The connections of this process, and the request fields that all holds share."""
        present, connection = engine(), self._connection
        if connection and connection[0] is present:
            return connection
        if self._is_early:
            self._read_settings()
            self._is_early = False
        if not self._has_token:
            self._token, self._has_token = self._read_token(), True
        settings = (self._token, self._tls_ca, *map(str, self._nodes))
        if settings not in present.clusters:
            present.clusters.setdefault(settings, Cluster(self._nodes, Token(self._token, self._read_token), present.opened))
        fields: Dict[str, object] = {"owner": self._owner or _owner()}
        if self._namespace:
            fields["namespace"] = self._namespace
        self._connection = connection = present, present.clusters[settings], fields
        return connection

    def _flush(self) -> Latch:
        """Returns a latch that is set once no earlier background release is pending."""
        done = Latch()
        if self._connection is None or self._connection[0].is_left:
            done.set()
        else:
            present, cluster, _ = self._connection
            present.call(lambda: cluster.releases.flush(done))
        return done


class Hold:
    """What a lock is for blocking users and for those of asyncio."""

    _keeper: Optional[Keeper] = None
    _is_block = False
    """Whether it was taken by `with`."""

    def __init__(
        self,
        connected: Connected,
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
        self._connected, self._names = connected, list(map(_named, names))
        self._timeout, self._ttl = timeout, _ttl(connected.ttl if ttl is None else ttl)
        self._metadata, self._lock_delay, self._at_least = metadata, lock_delay, at_least
        self._uses: List[Keeper] = []

    def __del__(self) -> None:
        """A signal handler can raise an error just before `with` gives the lock back. What `acquire` took is kept."""
        if self._is_block and self._keeper and self._keeper.is_wanted:
            self._keeper.release()

    def __reduce__(self) -> Tuple[object, ...]:
        """Other processes get the description, and take the lock by themselves."""
        if self._keeper and self._keeper.state() in (WAITING, HELD):
            raise TypeError(f"{self}: a held lock cannot be pickled; pass its token, or a lock that is not held")
        return type(self), (self._connected, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    @property
    def token(self) -> int:
        """The fencing token. Send it with every write, and have the storage reject any token below the highest it has seen."""
        return next(iter(self.tokens.values()))

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens of all the locks, by name."""
        tokens = self._keeper.tokens if self._keeper else {}
        if not tokens:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        return tokens

    @property
    def left(self) -> float:
        """Seconds until the lease expires unless it is renewed. 0 once the lock is lost or released."""
        return self._keeper.left() / 1000 if self._keeper else 0.0

    def check(self) -> None:
        """Raises LockLost if the lock is no longer held. It only reads the clock, so it is cheap to call before every write."""
        if self._keeper is None:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        if self._keeper.state() != HELD:
            raise self._keeper.error()

    def release_in_background(self) -> None:
        """Releases the lock without waiting for a node, or for `at_least`. Raises LockLost if the lock is already known to be lost.

        A later `release`, or the end of the `with` block, does nothing. This client's next acquire of the lock waits for the release.
        """
        keeper = self._keeper
        if keeper is None or keeper.is_in_background or keeper.is_left:
            return
        loss = keeper.error() if keeper.state() == LOST else None
        keeper.release_in_background(self._at_least * 1000)
        if loss:
            raise loss

    def _left_to_keep(self, keeper: Keeper) -> float:
        """Seconds until `at_least` has passed. 0 if the lock is not held."""
        return max(self._at_least - keeper.held_for() / 1000, 0.0) if self._at_least and keeper.state() == HELD else 0.0

    def _is_lost_after_work(self, keeper: Keeper) -> bool:
        """Logs a loss during the wait for `at_least`. It is no error, because the work was finished under the lock."""
        if keeper.state() != LOST:
            return False
        log.warning("at_least was cut short: %s", keeper.error())
        return True

    def _skip_at_least(self, error: Optional[BaseException]) -> None:
        """An interrupt, an exit or a cancellation releases the lock at once."""
        if self._at_least and self._keeper and not self._keeper.is_in_background and error and not isinstance(error, Exception):
            self._keeper.release()

    def _check_process(self) -> None:
        """A forked child gives nothing back, but must not take its block for one that had the lock."""
        if self._keeper and self._keeper.is_left:
            raise self._keeper.error()

    def _again(self, kind: Type[Kind]) -> Kind:
        """The same lock, for another use."""
        return kind(self._connected, self._names, self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least)

    def __str__(self) -> str:
        return ", ".join(_name(name) for name in self._names)

    def _hold(self, actor: Optional[Actor]) -> Keeper:
        """Makes a hold that is not started yet, so that an interrupt at any moment finds it."""
        present, cluster, fields = self._connected.cluster()
        ask = {"locks": self._names, **fields}
        if self._metadata:
            ask["metadata"] = self._metadata
        if self._lock_delay:
            ask["lock_delay_ms"] = round(self._lock_delay * 1000)
        if actor:
            ask["client"], ask["actor"] = present.client, actor.name()
        timeout = None if self._timeout is None or self._timeout > TIMEOUT_S_MAX else self._timeout * 1000
        keeper = Keeper(present, cluster, ask, list(map(_name, self._names)), self._ttl * 1000, timeout)
        if actor:
            actor.takes(keeper)
        return keeper

    def _use(self, keeper: Keeper, is_block: bool) -> None:
        """From now on, this object is about that hold. It has one at a time: of two that come together, the first in the list."""
        self._uses.append(keeper)
        for other in tuple(self._uses):
            if other is keeper:
                break
            if other.state() in (WAITING, HELD):
                raise LeaseholdError(f"{self}: this object already holds or is waiting for the lock; call lock(...) for each use")
            with suppress(ValueError):  # Another thread may have removed it.
                self._uses.remove(other)
        self._keeper, self._is_block = keeper, is_block


def refuse_generator(function: Callable[..., object]) -> None:
    """What a generator does comes after its call, so a lock around the call would protect nothing."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function.__name__} is a generator, so its body would run without the lock: use `with` inside it")


def is_busy(refusal: LeaseholdError) -> bool:
    """Whether others have the lock, so that the same request may succeed later."""
    return isinstance(refusal, NotAcquired) and refusal.reason != "deadlock"


def _named(lock: Named) -> Named:
    if isinstance(lock, str):
        return lock
    return {**lock, "name": _text(lock.get("name"))} if isinstance(lock, Mapping) else _text(lock)


def _text(name: object) -> str:
    """Numbers are names, too. The text of anything else may be another one in the next process."""
    if isinstance(name, str):
        return name
    if isinstance(name, int) and not isinstance(name, bool):
        return str(int(name))
    raise TypeError(f"{name!r} is not a valid lock name: use a string or an integer (for several locks, lock('a', 'b'))")


def _name(lock: Named) -> str:
    if type(lock) is str:
        return lock
    return str(lock["name"] if isinstance(lock, Mapping) else lock)


def _check_seconds(**times: float) -> None:
    """Text and a timedelta cannot be compared with a number."""
    for name, time in times.items():
        try:
            _ = time >= 0
        except TypeError:
            raise TypeError(f"{name}={time!r}: expected a number of seconds") from None


def _ttl(ttl: float) -> float:
    _check_seconds(ttl=ttl)
    if not 0.1 <= ttl <= 86_400:
        raise ValueError(f"ttl={ttl}: expected 0.1 to 86400 seconds")
    return ttl


def _owner() -> str:
    user = os.environ.get("USER") or os.environ.get("USERNAME") or (f"uid{os.getuid()}" if hasattr(os, "getuid") else "unknown")
    return f"{user}@{platform.node() or 'localhost'}:{os.getpid()}"
