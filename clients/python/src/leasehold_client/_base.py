"""The base class of the blocking and asyncio locks: their options and state."""

import inspect
import math
import sys
import threading
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from ._actor import Actor, current_actor, current_task_actor, current_thread_actor
from ._arguments import (
    Name,
    Named,
    check_priority,
    check_seconds,
    check_ttl,
    covered_locks,
    lock_key,
    lock_name,
    normalize_lock,
    normalize_name,
)
from ._client import BaseLocks
from ._common.latch import Latch
from ._common.log import log
from ._common.threads import has_other_application_threads
from ._ending import exit_status_of, is_interrupt, related_errors
from ._exit_detector import exit_detector
from ._hold.hold import Hold
from ._hold.reporter import Reporter
from ._hold.state_machine import FAILED_STATUS, HELD, LOST, WAITING
from ._reentry import Reentry, context_reentries
from .errors import LeaseholdError, NotAcquired

# How often a wait for `at_least` reads the clock, because timers stop while the machine is suspended.
CLOCK_CHECK_S = 1.0
# A longer timeout is treated as unlimited, because it may not fit in a float.
TIMEOUT_S_MAX = 10**12


class BaseLock:
    """The state and logic shared by `Lock` and `AsyncLock`."""

    _hold: Hold | None = None
    _reentry: Reentry | None = None
    _is_with_block = False
    """Whether the lock was acquired by a `with` statement."""
    _next_loss: Latch | None = None
    """The latch of a `lost` event that was read before the lock was granted. It follows later acquires until it is set."""
    _earlier_error: BaseException | None = None
    """The exception that the program was handling when it entered this object's outermost block."""

    def __init__(
        self,
        connected: BaseLocks,
        names: Sequence[Named],
        timeout: float | None,
        ttl: float | None,
        metadata: str,
        lock_delay: float,
        at_least: float = 0.0,
        min_hold: float = 0.0,
        value: str = "",
        reentrant: bool = False,
        max_hold: float | None = None,
        priority: int = 0,
    ) -> None:
        if not names:
            raise ValueError("missing lock name, as in locks.lock('orders')")
        check_seconds(timeout=0 if timeout is None else timeout, lock_delay=lock_delay, at_least=at_least)
        if not at_least >= 0:
            raise ValueError(f"at_least={at_least}: expected 0 or more seconds")
        if min_hold:
            check_seconds(min_hold=min_hold)
            if not 0 < min_hold < math.inf:
                raise ValueError(f"min_hold={min_hold}: expected a finite number of seconds, 0 or more")
        if max_hold is not None:
            check_seconds(max_hold=max_hold)
            if not max_hold >= 0:
                raise ValueError(f"max_hold={max_hold}: expected a number of seconds, or None for no maximum")
        if not isinstance(value, str):
            raise TypeError(f"value={value!r}: expected a string")
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"timeout={timeout}: expected a number of seconds, 0 for a try-lock, or None to wait indefinitely")
        self._client, self._names = connected, list(map(normalize_lock, names))
        self._timeout, self._ttl = timeout, check_ttl(connected.ttl if ttl is None else ttl)
        self._metadata, self._lock_delay, self._at_least = metadata, lock_delay, at_least
        self._min_hold, self._value, self._is_reentrant = min_hold, value, reentrant
        self._max_hold = max_hold if max_hold and max_hold <= TIMEOUT_S_MAX else math.inf
        self._priority = check_priority(priority) if priority else 0
        self._holds: list[Hold] = []
        self._blocks: list[int] = []
        """The thread or task of each running `with` block of this object, as an `Actor.number`."""
        self._handle = object()
        """Identifies this object in a `Reentry`, where a reference to it would prevent `__del__`."""

    def __del__(self) -> None:
        """Releases the lock if a signal handler raised just before `with` could release it. A lock from `acquire` stays held."""
        if self._is_with_block and self._hold and self._hold.is_in_use and (not self._reentry or self._reentry.leave(self._handle)):
            if self._hold.is_block_running:
                self._hold.end_block(FAILED_STATUS)
            self._hold.release()

    def __reduce__(self) -> tuple[object, ...]:
        """Pickles only the lock's options. The receiving process must acquire the lock itself."""
        if self._hold and self._hold.state() in (WAITING, HELD):
            raise TypeError(f"{self}: a held lock cannot be pickled; pass its token, or a lock that is not held")
        return type(self), self._arguments()

    @property
    def token(self) -> int:
        """The fencing token. Send it with every read and write, and have the storage reject any token below the highest it has seen."""
        return next(iter(self.tokens.values()))

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing tokens of all the locks, by name."""
        tokens = hold.tokens if (hold := self._caller_hold()) else {}
        if not tokens:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        # A re-entry may name only some of the locks of its hold.
        return {name: tokens[name] for name in map(lock_name, self._names)} if self._reentry else tokens

    @property
    def slot(self) -> int:
        """The number of the permit, from 0 to `limit - 1`. No other holder of the semaphore has the same one.

        If the cluster stores a limit for the lock, the number can exceed the limit in the request. Raises LeaseholdError unless the grant
        is exactly one permit.
        """
        for slot in self.slots.values():
            return slot
        raise LeaseholdError(f"{self}: the grant has no slot: request exactly one permit, or use slots_of(name)")

    @property
    def slots(self) -> Mapping[str, int]:
        """The `slot` of each lock that is exactly one permit, by name. For several permits, use `slots_of`."""
        return {name: slots[0] for name, slots in self._slots_by_name().items() if len(slots) == 1}

    def slots_of(self, name: Name) -> tuple[int, ...]:
        """Returns one `slot` for each permit of the semaphore `name`, in ascending order. Only a grant of up to 256 permits has any."""
        slots = self._slots_by_name().get(normalize_name(name))
        if slots is None:
            raise LeaseholdError(f"{name!r} is not one of the acquired locks: {self}")
        return slots

    @property
    def left(self) -> float:
        """Seconds until the lease expires unless it is renewed, or until `max_hold` has passed. 0 once the lock is lost or released."""
        return hold.remaining_ms() / 1000 if (hold := self._caller_hold()) else 0.0

    def check(self) -> None:
        """Raises LockLost if the lock is no longer held. It only reads the clock, so it is cheap to call before every write."""
        hold = self._caller_hold()
        if hold is None:
            raise LeaseholdError(f"{self}: the lock has not been acquired")
        if hold.state() != HELD:
            raise hold.error()

    def release_in_background(self) -> None:
        """Releases the lock without waiting for a node, or for `at_least`. Raises LockLost if the lock is already known to be lost.

        A later `release`, or the end of the `with` block, does nothing. This client's next acquire of the lock waits for the release.
        """
        hold = self._hold
        if hold is None or hold.is_background_release or hold.is_inherited or self._leave_nested():
            return
        loss = hold.error() if hold.state() == LOST else None
        hold.release_in_background(self._at_least * 1000)
        if loss:
            raise loss

    def _caller_hold(self) -> Hold | None:
        """Returns the hold whose token and state the calling thread or task sees."""
        return self._hold

    def _slots_by_name(self) -> Mapping[str, tuple[int, ...]]:
        slots = hold.slots if (hold := self._caller_hold()) else {}
        return {name: slots.get(name, ()) for name in self.tokens}

    def _loss_latch(self) -> Latch:
        hold = self._caller_hold()
        if hold and hold.is_inherited:
            hold.lost.is_set = True  # `set` is bypassed, because its waiters are threads of the parent.
        if hold and (hold.was_granted or hold.is_inherited):
            return hold.lost  # Also after a release: a program may set it to end the threads that wait for it.
        latch: Latch = vars(self).setdefault("_next_loss", Latch())
        if self._hold:  # Read again, because a concurrent `_attach` may have missed the latch.
            self._hold.lost.add_callback(latch.set)
        return latch

    def _reenter(self, is_with_block: bool) -> bool:
        """Joins a reentrant hold of this thread or task, and returns whether there was one. Raises LockLost if that hold is lost."""
        keys = self._reentry_keys(self._names)
        context_reentries.set(tuple(reentry for reentry in context_reentries.get() if reentry.is_active))
        reentry = next((reentry for reentry in context_reentries.get() if reentry.covers(keys)), None)
        previous = self._reentry
        if previous and not previous.has_entered(self._handle):
            if previous.is_active:
                with suppress(ValueError):  # Other objects still use that hold, but this one is free again.
                    self._holds.remove(previous.hold)
        elif previous and previous is reentry:
            return previous.enter(self._handle)
        elif previous and previous.is_active:
            # Even after a loss: the pending release of the other thread or task would end the new hold.
            raise LeaseholdError(f"{self}: another thread or task is using this object; call lock(...) for each use")
        if reentry is None:
            return False
        if self._min_hold and self._min_hold > (reentry.min_hold or 0) and reentry.hold.state() != LOST:
            raise ValueError(f"cannot re-enter {self} with a longer minimum hold: request it in the outermost acquire")
        if self._max_hold * 1000 < reentry.hold.max_hold and reentry.hold.state() != LOST:
            raise ValueError(f"cannot re-enter {self} with a shorter maximum hold: request it in the outermost acquire")
        self._attach(reentry.hold, is_with_block, reentry)
        return reentry.enter(self._handle)

    def _reentry_keys(self, locks: list[Named]) -> frozenset[Hashable]:
        """The keys include the task and the thread or green thread, because others may have a copy of the context."""
        task = current_task_actor()
        return frozenset((self._client, task and task.number, current_thread_actor().number, lock_key(lock)) for lock in locks)

    def _leave_nested(self) -> bool:
        """Undoes one acquire of a reentrant lock, and returns whether others remain. If so, raises LockLost after a loss."""
        reentry = self._reentry
        if reentry is None or reentry.leave(self._handle):
            return False
        if not reentry.has_entered(self._handle):
            self._is_with_block = False  # Nothing is left for `__del__` to release.
        if reentry.hold.state() == LOST:
            raise reentry.hold.error()
        return True

    def _at_least_remaining(self, hold: Hold) -> float:
        """Returns the seconds until `at_least` has passed, or 0 if the lock is not held."""
        return max(self._at_least - hold.held_ms() / 1000, 0.0) if self._at_least and hold.state() == HELD else 0.0

    def _warn(self, hold: Hold, message: str) -> None:
        log.warning("%s", message)

    def _log_if_lost(self, hold: Hold) -> bool:
        """Logs a loss during the wait for `at_least`, and returns whether there was one.

        Such a loss is not an error, because the work finished under the lock.
        """
        if hold.state() != LOST:
            return False
        self._warn(hold, f"at_least was cut short: {hold.error()}")
        return True

    def _check_release(self, hold: Hold) -> None:
        """Raises LockLost if the lock was lost before its release, and logs a release that no node has confirmed."""
        if hold.state() == LOST:
            raise hold.error()
        if not hold.is_removed and hold.was_granted:
            self._warn(hold, f"the release of {self} is not confirmed: the lock may stay held until its lease expires")

    def _enter_block(self) -> None:
        if not self._blocks:
            self._earlier_error = sys.exception()
        self._blocks.append(_caller())

    def _leave_block(self) -> None:
        del self._blocks[-1:]  # A forked child may have cleared the list.
        if not self._blocks:
            self._earlier_error = None

    def _end_block(self, error: BaseException | None, is_cancelled_by_loss: bool = False) -> bool:
        """Sets the exit status of the release, if this is the outermost block. Returns whether the block must call `release`.

        An interrupt may have ended a wait for work on another thread, and that work goes on. The lock then stays held.
        """
        hold = self._hold
        if hold and (not self._reentry or self._reentry.is_outermost(self._handle)):
            hold.end_block(exit_status_of(error, is_exiting=hold.is_stopped or hold.is_stop_signaled))
        if hold is None or error is None:
            return True
        errors = related_errors(error, self._earlier_error)
        is_interrupted = is_cancelled_by_loss or hold.is_stop_signaled or is_interrupt(errors, is_exiting=hold.is_exiting)
        if not (is_interrupted and has_other_application_threads()):
            return True
        if not hold.is_in_use or hold.is_inherited or (self._reentry and self._reentry.is_shared(self._handle)):
            return True
        self._is_with_block = False  # `__del__` must not release the lock either.
        hold.interrupt(exit_detector(errors))
        if self._reentry:
            self._reentry.leave(self._handle)
        return False

    def _skip_at_least(self, error: BaseException | None) -> None:
        """Releases the lock immediately if `error` is an interrupt, an exit or a cancellation."""
        if self._at_least and self._hold and not self._hold.is_background_release and error and not isinstance(error, Exception):
            if not (self._reentry and self._reentry.is_shared(self._handle)):
                self._hold.release()

    def _raise_if_cut_short(self, error: BaseException | None) -> None:
        """Raises in a forked child, and on a daemon thread that the exit is stopping. Their `with` blocks must not look complete."""
        if error is None and self._hold and self._hold.is_stopped and threading.current_thread().daemon:
            raise SystemExit
        if self._hold and self._hold.is_inherited:
            raise self._hold.error()

    def _copy_as[LockType: BaseLock](self, lock_type: type[LockType]) -> LockType:
        """Returns a new, unacquired lock with the same options."""
        return lock_type(*self._arguments())

    def _arguments(self) -> tuple[Any, ...]:
        options = self._timeout, self._ttl, self._metadata, self._lock_delay, self._at_least, self._min_hold, self._value
        return self._client, self._names, *options, self._is_reentrant, self._max_hold, self._priority

    def __str__(self) -> str:
        return ", ".join(lock_name(name) for name in self._names)

    def _new_hold(self, actor: Actor | None) -> Hold:
        """Creates a hold without starting it, so that the caller can release it no matter when an interrupt arrives."""
        current_engine, cluster, fields = self._client.cluster()
        body = {"locks": self._names, **fields}
        if self._metadata:
            body["metadata"] = self._metadata
        if self._lock_delay:
            body["lock_delay_ms"] = round(self._lock_delay * 1000)
        if self._min_hold:
            body["min_hold_ms"] = max(round(self._min_hold * 1000), 1)
        if self._value:
            body["value"] = self._value
        if self._priority:
            body["priority"] = self._priority
        if actor:
            body["client"], body["actor"] = current_engine.client_id, actor.name()
        timeout = None if self._timeout is None or self._timeout > TIMEOUT_S_MAX else self._timeout * 1000
        names = list(map(lock_name, self._names))
        hold = Hold(current_engine, cluster, body, names, self._ttl * 1000, timeout, self._max_hold * 1000)
        hold.is_block_running = actor is not None
        hold.acquirer = (current_task_actor() or actor or current_actor()).number
        if self._client._on_lock is not None:
            hold.reporter = Reporter(current_engine, self._client._on_lock, names, hold.created_at)
        if actor:
            actor.add_hold(hold)
        return hold

    def _attach(self, hold: Hold, is_with_block: bool, reentry: Reentry | None = None) -> None:
        """Makes `hold` this object's current hold, or raises if the object is in use. If calls race, the first to append wins.

        `token` and `check` read the current hold. A holder that has stalled and lost its lock would pass both with its successor's hold,
        so the object stays in use until that holder has released it and left its block.
        """
        if self._hold and self._hold.is_inherited:
            self._blocks.clear()
        if self._blocks and set(self._blocks) - {_caller()}:
            raise LeaseholdError(f"{self}: another thread or task is using this object; call lock(...) for each use")
        self._holds.append(hold)
        for other in tuple(self._holds):
            if other is hold:
                break
            is_active = other.state() in (WAITING, HELD)
            if is_active or (other.was_granted and other.is_in_use and not other.is_inherited):
                with suppress(ValueError):
                    self._holds.remove(hold)
                cause = "already holds or is waiting for the lock" if is_active else "has lost the lock, and has not been released"
                raise LeaseholdError(f"{self}: this object {cause}; call lock(...) for each use")
            with suppress(ValueError):  # Another thread may have removed it.
                self._holds.remove(other)
        if self._is_reentrant and reentry is None:
            reentry = Reentry(hold, self._reentry_keys(covered_locks(self._names)), self._handle, self._min_hold)
            context_reentries.set((*context_reentries.get(), reentry))
        self._reentry, self._hold, self._is_with_block = reentry, hold, is_with_block
        if latch := self._next_loss:
            if latch.is_set:
                vars(self).pop("_next_loss", None)
            else:
                hold.lost.add_callback(latch.set)


def _caller() -> int:
    return (current_task_actor() or current_thread_actor()).number


def reject_generator(function: Callable[..., object]) -> None:
    """Raises TypeError for a generator function: its body runs after the call returns, when the lock is already released."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function.__name__} is a generator, so its body would run without the lock: use `with` inside it")


def is_timeout(error: LeaseholdError | None) -> bool:
    """Returns whether the wait timed out, so that the request still has to leave the queue."""
    return isinstance(error, NotAcquired) and error.reason == "timeout"


def is_busy(error: LeaseholdError) -> bool:
    """Returns whether the acquire failed because of contention, so that a retry may succeed."""
    return isinstance(error, NotAcquired) and error.reason != "deadlock"
