"""What users ask for: the settings of `Locks` and `AsyncLocks`, and the description of a lock."""

from __future__ import annotations

import inspect
import os
import platform
from contextlib import suppress
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple, Type, TypeVar, Union

from ._actor import Actor
from ._core import HELD, LOST, WAITING
from ._engine import Engine, engine
from ._http import Cluster
from ._keeper import Keeper
from ._notices import log
from ._settings import check_token, nodes_of, setting, token_of
from .errors import LeaseholdError, NotAcquired

Kind = TypeVar("Kind", bound="Hold")
Name = Union[str, int]
Named = Union[Name, Mapping[str, object]]
"""A lock name, or the result of `shared` or `permits`."""

# Whoever gives a lock back waits for so long until a node has taken that. Then it goes on in the background.
RELEASE_S_MAX = 3.0
# How often a wait for `at_least` reads the clock, because timers stop while the machine is suspended.
LOOK_S = 1.0


def shared(name: Name) -> Named:
    """Requests the lock `name` in shared mode."""
    return {"name": name, "mode": "shared"}


def permits(name: Name, count: int = 1, *, limit: int) -> Named:
    """Requests `count` permits of the semaphore `name`, which has `limit` in total."""
    return {"name": name, "permits": count, "limit": limit}


class Connected:
    """Connection settings, and the defaults for all locks acquired with them."""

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
        """`nodes` is a list, or a comma-separated string, of `HOST:PORT`, `http://…` or `https://…`.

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
        self._token, self._tls_ca = token_of(token), setting(tls_ca, "LEASEHOLD_TLS_CA")
        self._nodes = nodes_of(nodes, self._tls_ca, self._token)
        self._namespace = setting(namespace, "LEASEHOLD_NAMESPACE")

    def _read_token(self) -> str:
        """The token that counts now. Its file has a new one after a rotation."""
        token = token_of(self._given[2])
        check_token(token, self._nodes)
        return token

    def __getstate__(self) -> Dict[str, object]:
        """Other processes get the settings, and connect by themselves."""
        return {**vars(self), "_nodes": [str(node) for node in self._nodes]}

    def __setstate__(self, state: Mapping[str, Any]) -> None:
        vars(self).update(state)
        self._nodes = nodes_of(state["_nodes"], self._tls_ca, self._token)

    def cluster(self) -> Tuple[Engine, Cluster]:
        """The connections of this process."""
        if self._is_early:
            self._is_early = False
            self._read_settings()
        present = engine()
        settings = (self._token, self._tls_ca, *map(str, self._nodes))
        if settings not in present.clusters:
            present.clusters.setdefault(settings, Cluster(self._nodes, self._token, self._read_token, present.opened))
        return present, present.clusters[settings]

    def ask(self, names: Sequence[Named], metadata: str, lock_delay: float) -> Dict[str, object]:
        """The fields that are the same in all requests of a hold."""
        ask: Dict[str, object] = {"locks": list(names), "owner": self._owner or _owner()}
        if self._namespace:
            ask["namespace"] = self._namespace
        if metadata:
            ask["metadata"] = metadata
        if lock_delay:
            ask["lock_delay_ms"] = round(lock_delay * 1000)
        return ask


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
        self._connected, self._names = connected, [_named(name) for name in names]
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
        if self._at_least and self._keeper and error and not isinstance(error, Exception):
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

    def _hold(self, actor: Optional[Actor], on_loss: Callable[[], None]) -> Keeper:
        """Makes a hold that is not started yet, so that an interrupt at any moment finds it."""
        present, cluster = self._connected.cluster()
        ask = self._connected.ask(self._names, self._metadata, self._lock_delay)
        if actor:
            ask.update(client=present.client, actor=actor.name())
        keeper = Keeper(
            present,
            cluster,
            ask,
            names=[_name(name) for name in self._names],
            ttl=self._ttl * 1000,
            timeout=None if self._timeout is None else self._timeout * 1000,
            on_loss=on_loss,
        )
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
    return {**lock, "name": _text(lock.get("name"))} if isinstance(lock, Mapping) else _text(lock)


def _text(name: object) -> str:
    """Numbers are names, too. The text of anything else may be another one in the next process."""
    if isinstance(name, str):
        return name
    if isinstance(name, int) and not isinstance(name, bool):
        return str(int(name))
    raise TypeError(f"{name!r} is not a valid lock name: use a string or an integer (for several locks, lock('a', 'b'))")


def _name(lock: Named) -> str:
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
